// Package suite pins the modules that the tests of rabbitmq-amqp-go-client are built with. Ginkgo and its dependencies
// have the versions of the stream client's suite, so that they are compiled only once.
package suite

import (
	_ "github.com/Azure/go-amqp"
	_ "github.com/golang-jwt/jwt/v5"
	_ "github.com/onsi/ginkgo/v2"
	_ "github.com/onsi/gomega"
	_ "github.com/rabbitmq/rabbitmq-amqp-go-client/pkg/rabbitmqamqp"
)
