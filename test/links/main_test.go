package links

import "testing"

// brokers are shared by the tests, each of which creates its own virtual hosts.
type brokers struct{ rabbit, leveret *broker }

// A pair says which broker is on which side of a link.
type pair struct{ from, to *broker }

func (p pair) String() string { return p.from.name + "_to_" + p.to.name }

// mixed returns both directions between the two products.
func (b brokers) mixed() []pair { return []pair{{b.rabbit, b.leveret}, {b.leveret, b.rabbit}} }

// all returns mixed, and RabbitMQ on both sides, which shows that a test expects what RabbitMQ does.
func (b brokers) all() []pair { return append(b.mixed(), pair{b.rabbit, b.rabbit}) }

// each runs test for each pair, with a new virtual host on each side.
func each(t *testing.T, pairs []pair, test func(t *testing.T, from, to *vhost)) {
	for _, p := range pairs {
		t.Run(p.String(), func(t *testing.T) { test(t, p.from.newVHost(t), p.to.newVHost(t)) })
	}
}

func TestWithPlugins(t *testing.T) {
	t.Parallel()
	b := brokers{startRabbitMQ(t, "rabbitmq_shovel_management,rabbitmq_federation_management,"+
		"rabbitmq_recent_history_exchange"), startLeveret(t, "leveret", linkPlugins)}
	for name, test := range map[string]func(*testing.T, brokers){
		"ExchangeLinkMatchesRabbitMQ":  testExchangeLinkMatchesRabbitMQ,
		"TwoHopsMatchRabbitMQ":         testTwoHopsMatchRabbitMQ,
		"BindingsPropagate":            testBindingsPropagate,
		"BacklogIsInherited":           testBacklogIsInherited,
		"PolicyRemovalCleansUp":        testPolicyRemovalCleansUp,
		"LeveretUpstreamWithoutPlugin": testLeveretUpstreamWithoutPlugin,
		"Ring":                         testRing,
		"QueueLinkMatchesRabbitMQ":     testQueueLinkMatchesRabbitMQ,
		"QueuePullsOnlyForConsumers":   testQueuePullsOnlyForConsumers,
		"ShovelKeepsMessagesIntact":    testShovelKeepsMessagesIntact,
		"ShovelHeadersMatchRabbitMQ":   testShovelHeadersMatchRabbitMQ,
		"ShovelKeepsPriorities":        testShovelKeepsPriorities,
		"ShovelUserID":                 testShovelUserID,
		"ReturnsCauseNoDuplicates":     testReturnsCauseNoDuplicates,
		"DestinationQueueDeleted":      testDestinationQueueDeleted,
		"DestinationDeletedWithCC":     testDestinationQueueDeletedWithCC,
		"AMQP10KeepsTheBareMessage":    testAMQP10KeepsTheBareMessage,
		"AMQP10HeadersMatchRabbitMQ":   testAMQP10HeadersMatchRabbitMQ,
		"AMQP10MovesABacklog":          testAMQP10MovesABacklog,
		"AMQP10RefusalsLoseNothing":    testAMQP10RefusalsLoseNothing,
		"ExpiringQueueIsReplaced":      testExpiringQueueIsReplaced,
		"StreamResumes":                testStreamResumes,
		"WrongPassword":                testWrongPassword,
		"FullDestination":              testFullDestination,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, b)
		})
	}
}

// TestWithoutPlugins uses a RabbitMQ that has neither plugin. The tests run in turn, because an alarm blocks all
// virtual hosts.
func TestWithoutPlugins(t *testing.T) {
	t.Parallel()
	b := brokers{startRabbitMQ(t, "rabbitmq_management"), startLeveret(t, "leveret", linkPlugins)}
	t.Run("RabbitMQUpstream", func(t *testing.T) { testFanoutFallback(t, b.rabbit.newVHost(t), b.leveret.newVHost(t)) })
	t.Run("MemoryAlarm", func(t *testing.T) { testMemoryAlarm(t, b) })
}
