package migrate

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/mgmt/api"
)

const (
	requestTimeout = time.Minute
	connectionName = "leveret migrate"
)

// rabbit is the broker that is migrated. The command only reads from it.
type rabbit struct {
	base   *url.URL // without the login
	login  *url.Userinfo
	caFile string
	api    *api.Client
	overview

	amqp  *url.URL                // nil until identify, unless --amqp-uri is given
	conns map[string]*client.Conn // by virtual host
}

func newRabbit(address, amqpURI, caFile string, prompt func(user string) (string, error)) (*rabbit, error) {
	r := &rabbit{conns: map[string]*client.Conn{}}
	var err error
	if r.base, r.login, err = parseManagementURL(address, prompt); err != nil {
		return nil, err
	}
	if amqpURI != "" {
		if r.amqp, err = parseAMQPURI(amqpURI, r.login); err != nil {
			return nil, err
		}
	}
	config := &tls.Config{}
	if caFile != "" {
		if config.RootCAs, err = certs.LoadPool(caFile, rootfile.Read); err != nil {
			return nil, fmt.Errorf("cannot read --ca-file: %w", err)
		}
		if r.caFile, err = filepath.Abs(caFile); err != nil {
			return nil, err
		}
	}
	r.api = api.NewClient(r.base.String(), r.login, &http.Transport{TLSClientConfig: config, DialContext: hostnet.Dial},
		requestTimeout)
	return r, nil
}

func (r *rabbit) close() {
	r.api.HTTP.CloseIdleConnections()
	for _, c := range r.conns {
		_ = c.Close() // it has neither published nor consumed
	}
}

func (r *rabbit) get(ctx context.Context, path string, result any) error {
	raw, err := r.api.Call(ctx, http.MethodGet, path, nil)
	path, _, _ = strings.Cut(path, "?")
	switch e := err.(type) {
	case *api.StatusError:
		return &refusal{e, r.describeRefusal(e, path)}
	case *url.Error:
		advice := "check the host and port, and that the plugin rabbitmq_management is enabled"
		if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
			advice = "pass the CA of its certificate with --ca-file"
		}
		return fmt.Errorf("cannot reach RabbitMQ's management API at %s: %w; %s", r.base, e.Err, advice)
	case error:
		return fmt.Errorf("cannot read RabbitMQ's response: %w", err)
	}
	if json.Unmarshal(raw, result) != nil {
		return fmt.Errorf("%s/api/%s does not respond like RabbitMQ's management API; check the URL", r.base, path)
	}
	return nil
}

func (r *rabbit) describeRefusal(e *api.StatusError, path string) string {
	reason := cmp.Or(e.Reason, e.StatusLine)
	switch {
	case e.Status == http.StatusUnauthorized:
		return fmt.Sprintf("RabbitMQ refused the user %q: %s; check the password, and that the user has the "+
			"administrator tag", r.login.Username(), reason)
	case e.Status == http.StatusNotFound, e.Status < http.StatusBadRequest:
		return fmt.Sprintf("%s/api/%s responded with %s; use the address of RabbitMQ's management UI, including its "+
			"path prefix", r.base, path, e.StatusLine)
	}
	return fmt.Sprintf("RabbitMQ refused GET /api/%s: %s", path, reason)
}

// identify reads which broker this is.
func (r *rabbit) identify(ctx context.Context) (err error) {
	if r.overview, err = fetchOverview(ctx, r); err == nil && r.Version == "" {
		err = fmt.Errorf("%s does not respond like RabbitMQ's management API; check the URL", r.base)
	}
	return err
}

// id distinguishes this broker from others that are migrated to the same Leveret. It does not depend on the address.
func (r *rabbit) id() string {
	return fmt.Sprintf("%x", digest(cmp.Or(r.clusterID, r.ClusterName)))[:idLength]
}

// locateAMQP completes the URI that the command and the shovels connect to.
func (r *rabbit) locateAMQP() (err error) {
	if r.amqp == nil {
		if r.amqp, err = deriveAMQPURI(r.base, r.login, r.overview); err != nil {
			return err
		}
	}
	// A RabbitMQ that delivers all its backlogs at once responds slowly, and each reconnect duplicates messages.
	query := url.Values{"connection_timeout": {"60000"}, "heartbeat": {"30"}}
	if r.amqp.Scheme == "amqps" && r.caFile != "" {
		query.Set("cacertfile", r.caFile)
	}
	maps.Copy(query, r.amqp.Query())
	r.amqp.RawQuery = query.Encode()
	return nil
}

// amqpAddress returns the AMQP URI without its login and query.
func (r *rabbit) amqpAddress() string { return r.amqp.Scheme + "://" + r.amqp.Host }

// connect returns the AMQP connection to a virtual host, and opens it if necessary.
func (r *rabbit) connect(ctx context.Context, vhost string) (*client.Conn, error) {
	if c := r.conns[vhost]; c != nil && c.Err() == nil {
		return c, nil
	}
	c, err := r.dial(ctx, vhost, idleHandler{})
	if err == nil {
		r.conns[vhost] = c
	}
	return c, err
}

func (r *rabbit) dial(ctx context.Context, vhost string, handler client.Handler) (*client.Conn, error) {
	u, err := client.ParseURI(uriIn(*r.amqp, vhost), vhost)
	if err != nil {
		return nil, fmt.Errorf("invalid AMQP URI: %w", err)
	}
	c, err := client.Dial(ctx, u, client.Options{Handler: handler, Name: connectionName})
	switch {
	case isRefusedVHost(err):
		return nil, fmt.Errorf("RabbitMQ refused the connection to vhost %q: %w; %s, or select other virtual hosts "+
			"with --vhost", vhost, err, r.grantAdvice(vhost))
	case hasCode(err, message.AccessRefused):
		return nil, fmt.Errorf("RabbitMQ refused the AMQP login of the user %q: %w; pass another login with --amqp-uri",
			u.User, err)
	case err != nil:
		return nil, fmt.Errorf("cannot connect to RabbitMQ at %s: %w; pass its AMQP address with --amqp-uri",
			r.amqpAddress(), err)
	}
	// Behind a port mapping, the port that RabbitMQ reports may be that of another broker, even of this Leveret.
	if name, ok := c.ServerProperties.Get("cluster_name"); ok && name != r.ClusterName {
		_ = c.Close()
		return nil, fmt.Errorf("%s is the cluster %q, but %s is the cluster %q; pass RabbitMQ's AMQP address with "+
			"--amqp-uri", r.amqpAddress(), name, r.base, r.ClusterName)
	}
	return c, nil
}

func isRefusedVHost(err error) bool { return hasCode(err, message.NotAllowed) }

// neededPermissions returns what the user needs on each queue. Two releases require configure for a passive declare.
func (r *rabbit) neededPermissions() []string {
	if r.Version == "4.2.6" || r.Version == "4.3.0" {
		return []string{"configure", "read"}
	}
	return []string{"read"}
}

func (r *rabbit) grantAdvice(vhost string) string {
	needed, configure := r.neededPermissions(), "^$"
	if slices.Contains(needed, "configure") {
		configure = ".*"
	}
	return fmt.Sprintf("grant %s permission with: rabbitmqctl set_permissions -p %s %s %s '^$' '.*'",
		strings.Join(needed, " and "), quote.Shell(vhost), quote.Operand(r.amqp.User.Username()), quote.Shell(configure))
}

func hasCode(err error, code message.Code) bool {
	e, ok := errors.AsType[*message.Error](err)
	return ok && e.Code == code
}

// inspect asks a queue for its ready messages and its consumers. Unlike the management API, the queue itself replies.
func inspect(ctx context.Context, c *client.Conn, queue string) (ready, consumers int64, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, errors.New("the queue does not respond"))
	defer cancel()
	reply, err := c.Call(ctx, &wire.QueueDeclare{Queue: queue, Passive: true})
	if err != nil {
		return 0, 0, err
	}
	ok, is := reply.(*wire.QueueDeclareOk)
	if !is {
		return 0, 0, fmt.Errorf("unexpected reply %s", reply.Name())
	}
	return int64(ok.MessageCount), int64(ok.ConsumerCount), nil
}

// listedConsumers counts the consumers of each queue in the statistics, except those of the shovels.
func (r *rabbit) listedConsumers(ctx context.Context) (map[object]int64, error) {
	var rows []struct {
		Queue object
		Tag   string `json:"consumer_tag"`
	}
	err := r.get(ctx, "consumers?columns=queue,consumer_tag", &rows)
	counts := map[object]int64{}
	for _, c := range rows {
		if c.Tag != consumerTag {
			counts[c.Queue]++
		}
	}
	return counts, err
}

// firstOffset returns the offset of a stream's first delivery. found is false if none arrives within minQuietPeriod.
func (r *rabbit) firstOffset(ctx context.Context, stream object) (offset int64, found bool, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, errors.New("the stream does not respond"))
	defer cancel()
	handler := offsetHandler{offsets: make(chan any, 1)}
	c, err := r.dial(ctx, stream.VHost, handler)
	if err != nil {
		return 0, false, err
	}
	defer c.Close()
	for _, m := range []wire.Method{&wire.BasicQos{PrefetchCount: 1}, &wire.BasicConsume{Queue: stream.Name,
		ConsumerTag: consumerTag, Arguments: message.Table{{Name: "x-stream-offset", Value: "first"}}}} {
		if _, err := c.Call(ctx, m); err != nil {
			return 0, false, err
		}
	}
	select {
	case v := <-handler.offsets:
		offset, found = message.Int(v)
	case <-time.After(minQuietPeriod):
	case <-ctx.Done():
	}
	return offset, found, cmp.Or(context.Cause(ctx), c.Err())
}

// offsetHandler passes on the offset of the first delivery from a stream.
type offsetHandler struct {
	idleHandler
	offsets chan any
}

func (h offsetHandler) Deliver(d *client.Delivery) {
	props, _ := message.ParseProperties(d.Props) // malformed properties have no offset
	offset, _ := props.Headers.Get("x-stream-offset")
	select {
	case h.offsets <- offset:
	default:
	}
}

// idleHandler is the client.Handler of a connection that neither consumes nor publishes.
type idleHandler struct{}

func (idleHandler) WaitForSpace(int)               {}
func (idleHandler) Deliver(*client.Delivery)       {}
func (idleHandler) ConsumerEnded(bool)             {}
func (idleHandler) Confirmed(uint64, bool, bool)   {}
func (idleHandler) Returned(_, _ []byte, _ uint32) {}
func (idleHandler) Blocked(string)                 {}
func (idleHandler) Failed(error)                   {}
