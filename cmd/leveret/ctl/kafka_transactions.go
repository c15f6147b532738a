package ctl

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// kafkaTransactionCommands returns the commands for Kafka transactions, which are Leveret extensions.
func kafkaTransactionCommands() []command {
	transactions := listing{
		name:    "list_kafka_transactions",
		short:   "List the open Kafka transactions in a virtual host, oldest first",
		example: "list_kafka_transactions transactional_id state age_ms",
		banner:  "Listing open Kafka transactions ...",
		rows: func(r *run) ([]Table, error) {
			return r.list("leveret/" + api.Path("kafka", "transactions", r.vhost))
		},
		columns:  plainColumns("transactional_id state producer_id age_ms streams started_at timeout_ms outcome_lost"),
		defaults: "transactional_id state producer_id age_ms streams",
	}
	return []command{
		transactions.command(),
		{
			use:   "abort_kafka_transaction [TRANSACTIONAL_ID]",
			short: "Delete the records and offsets of an open Kafka transaction, by aborting it",
			long: "The producer can no longer commit the transaction, and consumers continue after its records. A " +
				"transaction in the state Hanging has no transactional ID: abort it in each of its streams, with " +
				"--stream and --producer-id. If a recovery has lost its outcome, this discards all records that the " +
				"producer wrote to the stream before the recovery, including committed ones.",
			example: "abort_kafka_transaction billing-1",
			flags:   abortKafkaTransaction,
			yes:     promptHelp,
		},
		{
			use:   "commit_kafka_transaction",
			short: "Deliver the records of Kafka transactions whose outcome a recovery has lost",
			long: "After a salvage or a forced recovery, consumers wait at records that may have been aborted. This " +
				"command treats them as committed. `list_kafka_transactions producer_id streams outcome_lost` lists " +
				"their producers.",
			example: "commit_kafka_transaction --stream orders-0 --producer-id 7",
			flags:   commitKafkaTransaction,
			yes:     promptHelp,
		},
	}
}

func commitKafkaTransaction(f *pflag.FlagSet) action {
	stream := f.String("stream", "", "the `STREAM` that has the records, such as orders-0")
	producer := f.String("producer-id", "", "the producer `ID`, or all")
	return func(r *run) error {
		if *stream == "" || *producer == "" {
			return r.badArgument("specify both --stream and --producer-id")
		}
		fmt.Fprintf(r.errOut, "Warning: consumers of stream %q may receive aborted records, and compaction may replace "+
			"committed values with them.\n", *stream)
		if err := r.askToContinue(); err != nil {
			return err
		}
		r.banner("Committing the Kafka transactions in vhost %s ...", r.vhost)
		target := api.Path("kafka", "hanging-transactions", r.vhost, *stream, *producer, "commit")
		_, err := r.call(http.MethodPost, "leveret/"+target, nil)
		if e, ok := errors.AsType[*api.StatusError](err); ok && e.Status == http.StatusNotFound {
			return failed(exitUnavailable, fmt.Sprintf("Nothing was committed in vhost %q: %s", r.vhost, e.Reason))
		}
		return err
	}
}

func abortKafkaTransaction(f *pflag.FlagSet) action {
	stream := f.String("stream", "", "abort a hanging transaction in this `STREAM`, such as orders-0")
	producer := f.Uint64("producer-id", 0, "the producer `ID` of the hanging transaction")
	return func(r *run) error {
		var target, loss string
		switch {
		case len(r.args) == 1 && r.args[0] != "" && !f.Changed("stream") && !f.Changed("producer-id"):
			target = api.Path("kafka", "transactions", r.vhost, r.args[0])
			loss = fmt.Sprintf("and offsets of the open transaction of %q", r.args[0])
		case len(r.args) == 0 && *stream != "" && f.Changed("producer-id"):
			target = api.Path("kafka", "hanging-transactions", r.vhost, *stream, fmt.Sprint(*producer))
			loss = fmt.Sprintf("of the open transaction of producer %d in stream %q, even if other streams have "+
				"committed it. If a recovery has lost its outcome, these are all of the producer's earlier records there",
				*producer, *stream)
		default:
			return r.badArgument("specify either a transactional ID, or both --stream and --producer-id")
		}
		fmt.Fprintf(r.errOut, "Warning: abort_kafka_transaction permanently discards the records %s.\n", loss)
		if err := r.askToContinue(); err != nil {
			return err
		}
		r.banner("Aborting the Kafka transaction in vhost %s ...", r.vhost)
		err := r.remove("leveret/" + target)
		if e, ok := errors.AsType[*api.StatusError](err); ok && e.Status == http.StatusNotFound {
			return failed(exitUnavailable, fmt.Sprintf("Nothing was aborted in vhost %q: %s", r.vhost, e.Reason))
		}
		return err
	}
}
