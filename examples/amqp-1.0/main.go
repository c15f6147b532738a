// Command amqp-1.0 uses RabbitMQ's AMQP 1.0 client. It declares a quorum queue, publishes orders, and consumes them.
// One order fails at first, and returns to the queue with the reason as an annotation.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/Azure/go-amqp"
	rmq "github.com/rabbitmq/rabbitmq-amqp-go-client/pkg/rabbitmqamqp"
)

const queue = "example.amqp10"

var orders = []string{"order 1", "order 2", "order 3"}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	connection, err := rmq.Dial(ctx, cmp.Or(os.Getenv("AMQP_URL"), "amqp://guest:guest@localhost:5672/%2F"), nil)
	check(err)
	_, err = connection.Management().DeclareQueue(ctx, &rmq.QuorumQueueSpecification{Name: queue})
	check(err)
	publish(ctx, connection)
	consume(ctx, connection)
	check(connection.Close(ctx))
}

func publish(ctx context.Context, connection *rmq.AmqpConnection) {
	publisher, err := connection.NewPublisher(ctx, &rmq.QueueAddress{Queue: queue}, nil)
	check(err)
	for _, order := range orders {
		result, err := publisher.Publish(ctx, rmq.NewMessage([]byte(order)))
		check(err)
		// The outcome accepted is the publisher confirm. Released means unroutable, and rejected means refused.
		if _, accepted := result.Outcome.(*rmq.StateAccepted); !accepted {
			log.Fatalf("%s has the outcome %T", order, result.Outcome)
		}
		fmt.Println("accepted:", order)
	}
}

func consume(ctx context.Context, connection *rmq.AmqpConnection) {
	consumer, err := connection.NewConsumer(ctx, queue, nil)
	check(err)
	for done := 0; done < len(orders); {
		delivery, err := consumer.Receive(ctx)
		check(err)
		order := string(delivery.Message().GetData())
		reason, failedBefore := delivery.Message().Annotations["x-opt-reason"]
		if order == "order 2" && !failedBefore {
			check(delivery.RequeueWithAnnotations(ctx, amqp.Annotations{"x-opt-reason": "out of stock"}))
			continue
		}
		check(delivery.Accept(ctx))
		if done++; failedBefore {
			fmt.Printf("done: %s, requeued because: %s\n", order, reason)
		} else {
			fmt.Println("done:", order)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
