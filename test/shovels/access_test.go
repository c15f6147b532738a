package shovels

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// addUser adds a user whose password is the user name, with permissions in the virtual host /.
func (n *node) addUser(name, tag, configure, write, read string) {
	n.call("PUT", "users/"+name, fmt.Sprintf(`{"password":%q,"tags":%q}`, name, tag))
	n.call("PUT", "permissions/%2F/"+name, fmt.Sprintf(`{"configure":%q,"write":%q,"read":%q}`, configure, write, read))
}

func (n *node) setAs(user, component, body string) {
	n.t.Helper()
	if code, text := n.callAs(user, "PUT", "parameters/"+component+"/%2F/s", body); code > 299 {
		n.t.Fatalf("%d %s", code, text)
	}
}

func TestUserCannotSetALinkBeyondTheirPermissions(t *testing.T) {
	testkit.RunVirtual(t, testUserCannotSetALinkBeyondTheirPermissions)
}

func testUserCannotSetALinkBeyondTheirPermissions(t *testing.T) {
	n := start(t)
	n.call("PUT", "vhosts/other", "")
	n.addUser("pol", "policymaker", "^[ab]$", `^amq\.default$`, "^a$")
	for _, c := range [][3]string{
		{"shovel", shovelBody("amqp:///other", "amqp://", aToB), `may not connect to vhost \"other\"`},
		{"shovel", shovelBody("amqp://", "amqp:///other", aToB), `may not connect to vhost \"other\"`},
		{"shovel", shovelBody("amqp://localhost/other", "amqp://", aToB+`,"src-protocol":"local"`), "may not connect"},
		{"shovel", shovelBody("amqp://", "amqp://", `"src-queue":"secret"`), "access to queue 'secret'"},
		{"shovel", shovelBody("amqp://", "amqp://", `"src-exchange":"amq.topic"`), "access to exchange 'amq.topic'"},
		{"shovel", shovelBody("amqp://", "amqp://", `"src-queue":"a","dest-exchange":"x"`), "access to exchange 'x'"},
		{"shovel", shovelBody("amqp://", "amqps://localhost?cacertfile=ca.pem", aToB), "administrator tag"},
		{"federation-upstream", `{"value":{"uri":["amqp://","amqp:///other"]}}`, "may not connect"},
	} {
		if code, text := n.callAs("pol", "PUT", "parameters/"+c[0]+"/%2F/s", c[1]); code != 400 || !strings.Contains(text, c[2]) {
			t.Errorf("%s: got %d %s, want 400 %s", c[1], code, text, c[2])
		}
	}
}

func TestLinkRunsWithItsUsersCurrentPermissions(t *testing.T) {
	testkit.RunVirtual(t, testLinkRunsWithItsUsersCurrentPermissions)
}

func testLinkRunsWithItsUsersCurrentPermissions(t *testing.T) {
	n := start(t)
	n.addUser("pol", "policymaker", "^[ab]$", `^amq\.default$`, "^a$")
	n.setAs("pol", "shovel", shovelBody("amqp://", "amqp://", aToB))
	n.await("running", "")
	n.addUser("pol", "policymaker", "^[ab]$", `^amq\.default$`, "")
	n.await("failed", "access to queue 'a'")

	// Without a destination, a message keeps its exchange, which only the running link can check.
	n.addUser("pol", "policymaker", "^[ab]$", `^amq\.default$`, "^a$")
	n.setAs("pol", "shovel", shovelBody("amqp://", "amqp://", `"src-queue":"a"`))
	n.ch.Bind("a", "", "amq.fanout")
	n.eventually("the new shovel", func() bool { return !strings.Contains(n.call("GET", "shovels", ""), "dest_queue") })
	n.send("amq.fanout", "", amqp.Publishing{})
	n.await("failed", "access to exchange 'amq.fanout'")

	n.call("DELETE", "users/pol", "")
	n.await("failed", `"pol" does not exist`)
	n.awaitReady("a", 1)
}

// The link looks up a remote queue before it publishes a message with a CC header.
func TestCCMessageWaitsWhileTheLookupIsRefused(t *testing.T) {
	testkit.RunVirtual(t, testCCMessageWaitsWhileTheLookupIsRefused)
}

func testCCMessageWaitsWhileTheLookupIsRefused(t *testing.T) {
	from, to := start(t), start(t, func(o *server.Options) { o.Compatibility = "4.3" })
	to.declare("b", nil)
	to.addUser("link", "", "", `^amq\.default$`, "")
	from.shovel("amqp://", "amqp://link:link@"+to.Addr(), aToB+`,"reconnect-delay":0.01`)
	from.await("running", "")
	ms := numbered(0, 2)
	ms[1].Headers = amqp.Table{"CC": []any{"copy"}}
	from.send("", "a", ms[0])
	from.eventually("the message without CC", func() bool { return from.await("running", "").Forwarded == 1 })
	from.send("", "a", ms[1])
	from.await("failed", "access to queue 'b'")
	to.awaitReady("b", 1)

	to.addUser("link", "", "", `^(amq\.default|b)$`, "")
	to.awaitReady("b", 2)
	to.expect("b", 0, 2)
}

func TestUserCannotLogInAsGuestThroughALink(t *testing.T) {
	testkit.RunVirtual(t, testUserCannotLogInAsGuestThroughALink)
}

func testUserCannotLogInAsGuestThroughALink(t *testing.T) {
	n := start(t)
	n.addUser("pol", "policymaker", ".*", ".*", ".*")
	n.setAs("pol", "shovel", shovelBody("amqp://"+n.Addr(), "amqp://", aToB))
	n.await("failed", "only a link that an administrator has set")
	n.setAs("pol", "shovel", shovelBody("amqp://guest:guest@/", "amqp://", aToB))
	n.await("failed", "localhost")
}

func TestFederationPublishesWithItsUsersPermissions(t *testing.T) {
	testkit.RunVirtual(t, testFederationPublishesWithItsUsersPermissions)
}

func testFederationPublishesWithItsUsersPermissions(t *testing.T) {
	up, n := start(t), start(t)
	up.addUser("link", "", ".*", ".*", ".*")
	n.addUser("pol", "policymaker", "", "", "")
	n.setAs("pol", "federation-upstream", fmt.Sprintf(`{"value":{"uri":"amqp://link:link@%s"}}`, up.Addr()))
	n.federateExchange()
	n.await("running", "")
	up.send("fx", "k", amqp.Publishing{})
	n.await("failed", "access to exchange 'fx'")
}

func TestUserCannotPointAnAdministratorsUpstreamAtAnotherQueue(t *testing.T) {
	testkit.RunVirtual(t, testUserCannotPointAnAdministratorsUpstreamAtAnotherQueue)
}

func testUserCannotPointAnAdministratorsUpstreamAtAnotherQueue(t *testing.T) {
	for _, viaSet := range []bool{false, true} {
		n := start(t)
		n.call("PUT", "vhosts/other", "")
		n.addUser("pol", "policymaker", ".*", ".*", ".*")
		n.addUpstream("u", "amqp:///other", "")
		n.declare("secret", nil)
		author, policy := "pol", `"federation-upstream":"u"`
		if viaSet {
			author, policy = "guest", `"federation-upstream-set":"s"`
			n.setAs("pol", "federation-upstream-set", `{"value":[{"upstream":"u"}]}`)
		}
		n.callAs(author, "PUT", "policies/%2F/p", `{"pattern":"^secret","definition":{`+policy+`}}`)
		n.await("failed", "access to vhost 'other' refused for user 'pol'")
		n.call("PUT", "permissions/other/pol", `{"configure":"","write":"","read":"^public"}`)
		n.await("failed", "access to queue 'secret'")
		n.call("PUT", "permissions/other/pol", `{"configure":"","write":"","read":"^secret"}`)
		n.await("running", "")
	}
}
