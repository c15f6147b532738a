// Command super-stream shows a partitioned, replicated stream with a consumer group. Two workers share
// the three partitions. When one of them stops, the other continues from the stored offsets.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/ha"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/message"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"
)

const (
	superStream = "example.orders"
	group       = "billing"
	timeout     = time.Minute
)

var customers = []string{"ann", "bob", "eve", "joe", "kim", "sue"}

func main() {
	url := cmp.Or(os.Getenv("STREAM_URL"), "rabbitmq-stream://guest:guest@localhost:5552/%2f")
	env, err := stream.NewEnvironment(stream.NewEnvironmentOptions().SetUri(url))
	check(err)
	defer env.Close()

	// In a cluster, each partition is a stream with three replicas.
	err = env.DeclareSuperStream(superStream, stream.NewPartitionsOptions(3).SetMaxAge(24*time.Hour))
	if !errors.Is(err, stream.StreamAlreadyExists) {
		check(err)
	}

	processed := make(chan string, 1000)
	first, second := startWorker(env, "worker-1", processed), startWorker(env, "worker-2", processed)
	awaitAll(processed, publish(env, 1))

	check(first.Close())
	fmt.Println("worker-1 stopped")
	awaitAll(processed, publish(env, 2))
	check(second.Close())
}

// publish sends one order for each customer, waits for the confirms and returns the orders.
func publish(env *stream.Environment, number int) (orders []string) {
	// All orders of a customer go to one partition, which keeps them in order.
	byCustomer := stream.NewHashRoutingStrategy(func(m message.StreamMessage) string {
		return m.GetApplicationProperties()["customer"].(string)
	})
	confirmed := make(chan string, len(customers))
	options := stream.NewSuperStreamProducerOptions(byCustomer)
	producer, err := ha.NewReliableSuperStreamProducer(env, superStream, options,
		func(partitions []*stream.PartitionPublishConfirm) {
			for _, p := range partitions {
				for _, status := range p.ConfirmationStatus {
					if !status.IsConfirmed() { // an application would publish the message again
						log.Fatalf("%s did not confirm a message: %v", p.Partition, status.GetError())
					}
					confirmed <- string(status.GetMessage().GetData()[0])
				}
			}
		})
	check(err)
	for _, customer := range customers {
		order := fmt.Sprintf("order %d of %s", number, customer)
		m := amqp.NewMessage([]byte(order))
		m.ApplicationProperties = map[string]any{"customer": customer}
		check(producer.Send(m))
		orders = append(orders, order)
	}
	awaitAll(confirmed, orders) // a confirm means that a majority of the replicas has fsynced the message
	fmt.Printf("%d orders confirmed\n", len(orders))
	check(producer.Close())
	return orders
}

// startWorker adds a consumer to the group. The broker makes one member of the group the active
// consumer of each partition.
func startWorker(env *stream.Environment, name string, processed chan<- string) *ha.ReliableSuperStreamConsumer {
	// The broker calls resume when it gives a partition to this worker, or takes one away.
	resume := func(partition string, active bool) stream.OffsetSpecification {
		if !active {
			return stream.OffsetSpecification{}.Next() // not used
		}
		stored, err := env.QueryOffset(group, partition)
		if errors.Is(err, stream.OffsetNotFoundError) {
			return stream.OffsetSpecification{}.First()
		}
		check(err)
		return stream.OffsetSpecification{}.Offset(stored + 1)
	}
	handle := func(c stream.ConsumerContext, m *amqp.Message) {
		order := string(m.GetData())
		fmt.Printf("%s processed %s from %s\n", name, order, c.Consumer.GetStreamName())
		// Storing the offset after the work means that a failure can repeat an order, but not skip one.
		// With many messages, store it less often.
		check(c.Consumer.StoreOffset())
		processed <- order
	}
	worker, err := ha.NewReliableSuperStreamConsumer(env, superStream, handle, stream.NewSuperStreamConsumerOptions().
		SetConsumerName(group).SetSingleActiveConsumer(stream.NewSingleActiveConsumer(resume)))
	check(err)
	return worker
}

// awaitAll receives from done until it has seen every order.
func awaitAll(done <-chan string, orders []string) {
	missing := map[string]bool{}
	for _, order := range orders {
		missing[order] = true
	}
	for limit := time.After(timeout); len(missing) > 0; {
		select {
		case order := <-done:
			delete(missing, order)
		case <-limit:
			log.Fatalf("still waiting for %d orders after %v", len(missing), timeout)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
