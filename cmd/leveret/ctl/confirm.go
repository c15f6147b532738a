package ctl

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	tty "golang.org/x/term"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
)

// Commands that delete queues as a side effect list them on standard error first, even with
// --quiet. They ask for confirmation only on a terminal, so scripts keep their behaviour, output
// and exit codes.

// The help texts of --yes.
const (
	promptHelp      = "do not ask for confirmation"
	queuePromptHelp = promptHelp + " before deleting queues"
)

// confirmReset lists the queues that reset or force_reset deletes, and asks for confirmation.
func (r *run) confirmReset() error {
	losses, err := r.fetchLosses("reset_losses", nil)
	if e, refused := cause(err).(*api.StatusError); err != nil && (!refused || e.Reason == api.ReasonRunning) {
		return err // the reset would fail in the same way
	}
	return r.confirmLosses(r.command.name()+" deletes these queues, which have their only copy on "+r.nodeName(),
		losses, err)
}

// confirmForget lists the queues that forget_cluster_node deletes, and asks for confirmation.
func (r *run) confirmForget(node string) error {
	losses, err := r.fetchLosses("forget_losses", Table{{"node", node}})
	if err != nil && !api.HasStatus(err, http.StatusNotFound) {
		return r.withNonMemberHint(err, api.ReasonNotMember, node) // the removal would fail in the same way
	}
	return r.confirmLosses("forget_cluster_node deletes these queues, which have their only copy on "+node, losses, err)
}

// fetchLosses asks the node which queues a command would delete or put at risk.
func (r *run) fetchLosses(name string, body any) (losses []broker.QueueLoss, err error) {
	raw, err := r.control(http.MethodPost, name, body)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(raw, &losses)
	return losses, err
}

// confirmLosses prints the affected queues, and a warning if listErr says why they could not be
// listed. On a terminal, it returns an error unless the operator confirms.
func (r *run) confirmLosses(heading string, losses []broker.QueueLoss, listErr error) error {
	if len(losses) == 0 && listErr == nil {
		return nil
	}
	if listErr != nil {
		fmt.Fprintf(r.errOut, "Warning: %s may delete queues and their messages, and cannot list them: %v\n",
			r.command.name(), listErr)
	}
	r.printLosses(heading, losses, false)
	if strings.HasSuffix(r.command.name(), "reset") && slices.ContainsFunc(losses, isDeleted) {
		fmt.Fprintln(r.errOut, "To keep a queue, run `leveret ctl start_app` and `leveret upgrade drain --move-queues` first.")
		fmt.Fprintln(r.errOut, "On a node outside its cluster, run `leveret ctl force_boot --alone` and `start_app`, "+
			"and pull its messages with a shovel on the cluster.")
	}
	r.printLosses("these queues lose a replica while their other replicas may be down or incomplete, so "+
		"they may lose messages", losses, true)
	return r.askToContinue()
}

// askToContinue returns an error if the operator is at a terminal and does not confirm.
func (r *run) askToContinue() error {
	if !r.isInteractive() {
		return nil
	}
	fmt.Fprint(r.errOut, "Continue? [y/N] ")
	if !readYes(r.in) {
		return failed(exitUnavailable, r.command.name()+" was cancelled; nothing was changed")
	}
	return nil
}

// readYes reads the answer to a question. The end of the input means no.
func readYes(in io.Reader) bool {
	answer, _ := bufio.NewReader(io.LimitReader(in, 1<<10)).ReadString('\n')
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer)))
}

func (r *run) printLosses(heading string, losses []broker.QueueLoss, atRisk bool) {
	losses = slices.DeleteFunc(slices.Clone(losses), func(q broker.QueueLoss) bool { return q.AtRisk != atRisk })
	if len(losses) > 0 {
		fmt.Fprintf(r.errOut, "Warning: %s:\n", heading)
	}
	for _, q := range losses {
		count := fmt.Sprint("messages: ", q.Messages)
		if q.Messages < 0 {
			count = "messages: unknown"
		}
		fmt.Fprintf(r.errOut, "  queue %q in vhost %q (%s)\n", q.Name, q.VHost, count)
		if q.Name == broker.GroupStreamName {
			fmt.Fprintln(r.errOut, "    It stores the offsets of all Kafka consumer groups, and the state of all Kafka "+
				"transactions.\n    A lost open transaction blocks the consumers of its partitions until you run "+
				"`leveret streams abort_kafka_transaction`.")
		}
	}
}

func isDeleted(q broker.QueueLoss) bool { return !q.AtRisk }

func isTerminal(stream any) bool {
	if w, ok := stream.(io.Writer); ok {
		stream = RawOutput(w)
	}
	f, ok := stream.(*os.File)
	return ok && tty.IsTerminal(int(f.Fd()))
}

// isInteractive reports whether askToContinue asks.
func (r *run) isInteractive() bool {
	return !r.yes && isTerminal(r.in) && isTerminal(r.errOut)
}

// removeSeen calls remove after an operator has confirmed the removal of a number of messages. remove must add query to
// its request. If the node refuses the count, the operator can confirm without one. Scripts send none.
func (r *run) removeSeen(messages int64, remove func(query url.Values) error) error {
	if !r.isInteractive() {
		return remove(url.Values{})
	}
	_, err := r.call(http.MethodGet, "leveret/checks/seen-messages", nil)
	switch {
	case err == nil:
		if err = remove(url.Values{"seen_messages": {fmt.Sprint(messages)}}); !api.HasStatus(err, http.StatusConflict) {
			return err
		}
	case api.HasStatus(err, http.StatusNotFound): // MixedCluster: the node would ignore the count
		err = errors.New("the number of messages cannot be checked, because the node runs the previous release")
	case !api.HasStatus(err, http.StatusConflict):
		return err
	}
	fmt.Fprintf(r.errOut, "Warning: %s.\nIf you continue, %s runs without checking the number of messages.\n",
		EscapeLine(err.Error()), r.command.name())
	if err := r.askToContinue(); err != nil {
		return err
	}
	return remove(url.Values{})
}

// withQuery appends a query, which may be empty, to a path.
func withQuery(path string, query url.Values) string {
	return strings.TrimSuffix(path+"?"+query.Encode(), "?")
}
