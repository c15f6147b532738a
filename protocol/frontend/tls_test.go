package frontend

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func testTLSConfig(t *testing.T) *tls.Config {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}}, SessionTicketsDisabled: true,
	}
}

// tlsPipe returns both ends of a TLS connection whose handshake has not begun.
func tlsPipe(t *testing.T) (server *Conn, client *tls.Conn) {
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close(); far.Close() })
	nc := tlsServer(near, testTLSConfig(t))
	a := new(Acceptor)
	a.ctx, a.cancel = context.WithCancel(t.Context())
	return &Conn{acceptor: a, nc: nc, in: newSocket(nc, &a.wakes)},
		tls.Client(far, &tls.Config{InsecureSkipVerify: true})
}

// TestWakeDoesNotBreakTLSHandshake checks that a wake-up before or during the TLS handshake, which
// every change of an alarm causes, is handled after the handshake.
func TestWakeDoesNotBreakTLSHandshake(t *testing.T) {
	for _, before := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			server, client := tlsPipe(t)
			errWoken := errors.New("woken")
			server.in.onWakeup = func() (time.Time, error) { return time.Time{}, errWoken }
			if before {
				server.in.Wake()
			}
			go func() { // ends with the pipe
				synctest.Wait() // the server waits for the client's hello
				if !before {
					server.in.Wake()
					synctest.Wait()
				}
				_ = client.Handshake() // the server's result is checked
			}()
			if err := server.handshakeTLS(time.Minute); err != nil {
				t.Fatalf("before=%t: %v", before, err)
			}
			if _, err := server.in.Read(make([]byte, 1)); !errors.Is(err, errWoken) {
				t.Errorf("before=%t: the first read returned %v, want the wake-up", before, err)
			}
		})
	}
}

func TestShutdownEndsTLSHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, _ := tlsPipe(t)
		begin := time.Now()
		time.AfterFunc(time.Second, server.acceptor.cancel)
		if err := server.handshakeTLS(time.Minute); !errors.Is(err, ErrTLS) || time.Since(begin) != time.Second {
			t.Errorf("got %v after %v, want ErrTLS after 1s", err, time.Since(begin))
		}
	})
}
