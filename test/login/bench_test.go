package login_test

import (
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/server"
)

// publishFrames is an encoded basic.publish to amq.fanout on channel 1, with an empty body.
const publishFrames = "\x01\x00\x01\x00\x00\x00\x13\x00\x3c\x00\x28\x00\x00\x0aamq.fanout\x00\x00\xce" +
	"\x02\x00\x01\x00\x00\x00\x0e\x00\x3c\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xce"

// BenchmarkPublish compares publishing as an internal user with publishing as a user that the HTTP
// backend authorizes.
func BenchmarkPublish(b *testing.B) {
	web := newAuthService(b, allowAll)
	s := startNode(b, server.Options{
		Logins: login.Options{Backends: append(onlyBackend("internal"), onlyBackend("http")...), HTTP: web.options()},
	})
	const together = 1000
	batch := []byte(strings.Repeat(publishFrames, together))
	for _, user := range []string{"guest", "ann"} {
		b.Run(user, func(b *testing.B) {
			var raw net.Conn
			conn, err := client.DialConfig("amqp://"+s.Addr()+"/", client.Config{
				SASL: []client.Authentication{&client.PlainAuth{Username: user, Password: user}},
				Dial: func(network, address string) (_ net.Conn, err error) {
					raw, err = net.Dial(network, address)
					return raw, err
				}})
			if err != nil {
				b.Fatal(err)
			}
			defer conn.Close()
			ch, err := conn.Channel()
			if err == nil {
				err = publish(ch, "amq.fanout", "")
			}
			if err != nil {
				b.Fatal(err)
			}
			b.ResetTimer()
			// Write raw frames, because the client library would be slower than the broker.
			for left := b.N; left > 0; left -= together {
				if _, err := raw.Write(batch[:min(left, together)*len(publishFrames)]); err != nil {
					b.Fatal(err)
				}
			}
			// The response arrives after the broker has handled all publishes.
			if _, err := ch.QueueDeclarePassive("amq.rabbitmq.none", false, false, false, false, nil); codeOf(err) != client.NotFound {
				b.Fatal(err)
			}
		})
	}
}

// BenchmarkInternalLogin measures the login of an internal user, alone and while 500 other logins
// wait for an unresponsive service.
func BenchmarkInternalLogin(b *testing.B) {
	for _, waiting := range []int{0, 500} {
		b.Run(map[int]string{0: "alone", 500: "others wait"}[waiting], func(b *testing.B) {
			begun := make(chan struct{}, waiting)
			web := newAuthService(b, func(string, url.Values) (int, string) { begun <- struct{}{}; return -1, "" })
			release := web.newRelease()
			s := startNode(b, server.Options{
				Logins: login.Options{
					Backends: append(onlyBackend("internal"), onlyBackend("http")...), HTTP: web.options(),
				},
			})
			var others sync.WaitGroup
			for range waiting {
				others.Go(func() { _ = withChannel(s, "ann", "x", nil) }) // refused once the service is released
			}
			for range waiting {
				<-begun
			}
			b.ResetTimer()
			b.RunParallel(func(p *testing.PB) {
				for p.Next() {
					if err := withChannel(s, "guest", "guest", nil); err != nil {
						b.Error(err)
					}
				}
			})
			b.StopTimer()
			release()
			others.Wait()
		})
	}
}

// BenchmarkToken compares a token login with the signature check alone.
func BenchmarkToken(b *testing.B) {
	by := newIssuer(b)
	token := by.token("ann", time.Hour, allScopes...)
	l, err := login.New(by.options(), login.Dependencies{TLS: loadTLSConfig, Now: time.Now})
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	b.Run("login", func(b *testing.B) {
		for b.Loop() {
			if _, err := l.Login(b.Context(), login.Attempt{Password: token}); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("signature", func(b *testing.B) {
		for b.Loop() {
			signed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.EdDSA})
			if err == nil {
				_, err = signed.Verify(by.key)
			}
			if err != nil {
				b.Fatal(err)
			}
		}
	})
}
