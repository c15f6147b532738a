package mgmt

import (
	"encoding/base64"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/locality"
)

// accessLevel is what a route requires of the user. As in RabbitMQ, it is a combination of user
// tags and access to the virtual host in the path.
type accessLevel uint8

const (
	accessPublic         accessLevel = iota // no login required
	accessAnyTag                            // any of the four management tags
	accessMonitor                           // monitoring or administrator
	accessAdmin                             // administrator
	accessDownload                          // administrator; the credentials may be in the query
	accessVHost                             // any tag, and a permission in the virtual host
	accessVHostOrMonitor                    // accessVHost or accessMonitor
	accessPolicymaker                       // policymaker with a permission, or administrator
	accessClient                            // a permission in the virtual host, without a tag, as for AMQP

	// streamed is a flag that a route adds to its access level. It marks a response that is not
	// JSON, so the Accept header is not checked.
	streamed accessLevel = 1 << 7
)

const basicChallenge = `Basic realm="RabbitMQ Management"`

// login authenticates the request and sets c.user.
func (c *request) login() error {
	h := c.r.Header.Get("Authorization")
	switch {
	case c.peer != nil:
		return c.loginFromPeer()
	case h != "":
	case c.isControlSocket():
		c.setUser(broker.Operator())
		return nil
	case c.loginWithCookie():
		if from := placeOf(c); from.IsPublic {
			if err := c.broker().Auth.CheckPublicLogin(c.user); err != nil {
				return loginFailed(withCause(err.Error(), from))
			}
		}
		return c.checkCSRF()
	case c.isFromUI():
		return loginFailed("Not logged in")
	default:
		c.challenge()
		return statusOnly(http.StatusUnauthorized)
	}
	scheme, encoded, _ := strings.Cut(h, " ")
	switch {
	case strings.EqualFold(scheme, "Bearer"):
		return c.authenticate("", strings.TrimSpace(encoded)) // the token contains the user name
	case strings.EqualFold(scheme, "Basic"):
		return c.loginBasic(encoded)
	}
	return c.unauthenticated("Login failed")
}

// loginFor is like login, but for downloads it also accepts credentials in the query parameter
// "auth". RabbitMQ allows this for browsers, which cannot add a header to a download.
func (c *request) loginFor(level accessLevel) error {
	if auth := c.query.Get("auth"); level == accessDownload && auth != "" && c.r.Header.Get("Authorization") == "" {
		return c.loginBasic(auth)
	}
	return c.login()
}

// loginBasic authenticates with base64-encoded NAME:PASSWORD credentials.
func (c *request) loginBasic(encoded string) error {
	raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(encoded))
	name, password, ok := strings.Cut(string(raw), ":")
	if err != nil || !ok {
		return statusOnly(http.StatusBadRequest)
	}
	return c.loginWithPassword(name, password)
}

func (c *request) loginWithPassword(name, password string) error {
	if c.srv.opt.API.NoPasswords && !c.isControlSocket() {
		return c.unauthenticated("Login by password is disabled")
	}
	return c.authenticate(name, password)
}

// authenticate logs in with a password or a token, and counts the attempt.
func (c *request) authenticate(name, password string) error {
	// On the control socket the attempt is not marked as Web, because the CLI command
	// authenticate_user checks an AMQP login.
	from := placeOf(c)
	c.attempt = broker.LoginAttempt{User: name, Password: password, Loopback: from.IsLocal, Public: from.IsPublic,
		Web: !c.isControlSocket(), VHost: c.vhost()}
	user, err := c.broker().Auth.Login(c.r.Context(), c.attempt)
	if err == nil {
		c.srv.logins.succeeded.Add(1)
	} else {
		c.srv.logins.failed.Add(1)
	}
	switch {
	case errors.Is(err, broker.ErrLoopback):
		return c.unauthenticated(withCause("User can only log in via localhost", from))
	case errors.Is(err, broker.ErrPublicGuest):
		return c.unauthenticated(withCause(err.Error(), from))
	case err != nil:
		// This log line matches RabbitMQ's.
		c.srv.opt.Logger.Warn("HTTP access denied: user '" + strings.Map(dropUnprintable, name) + "' - " + err.Error())
		return c.unauthenticated("Login failed")
	}
	c.setUser(user)
	return nil
}

// setUser makes user the authenticated user of the request, and the actor in the events that the
// request causes.
func (c *request) setUser(user *broker.User) {
	// Event streams call setUser every second, and must not nest a new context each time.
	if c.user == nil || c.user.Name() != user.Name() {
		c.r = c.r.WithContext(broker.WithActor(c.r.Context(), user.Name()))
	}
	c.user = user
}

// dropUnprintable is a strings.Map function that removes characters that could break a log line.
func dropUnprintable(r rune) rune {
	if !unicode.IsPrint(r) {
		return -1
	}
	return r
}

// unauthenticated returns a 401 error, and adds a Basic challenge unless the client is the
// management UI.
func (c *request) unauthenticated(reason string) error {
	c.challenge()
	return loginFailed(reason)
}

// controlKey is the context key that marks requests from the control socket.
type controlKey struct{}

// isControlSocket reports whether the request arrived on the control socket. Any process that can
// open that socket is trusted as the operator.
func (c *request) isControlSocket() bool { return c.r.Context().Value(controlKey{}) != nil }

// clientIP returns the client's IP address.
func (c *request) clientIP() string {
	host, _, _ := net.SplitHostPort(c.r.RemoteAddr)
	return host
}

// isLoopback reports whether the client is on this machine.
func (c *request) isLoopback() bool { return placeOf(c).IsLocal }

// placeOf returns where the client is. The CORS origin "*" trusts no page, because every page knows guest's password.
func placeOf(c *request) locality.Place {
	if c.isControlSocket() {
		return locality.Place{IsLocal: true}
	}
	ip, _ := netip.ParseAddr(c.clientIP())
	origin := c.r.Header.Get("Origin")
	isListed := origin != "null" && origin != "*" && slices.Contains(c.srv.opt.API.CORSOrigins, origin)
	return locality.OfRequest(locality.OfAddress(ip), c.r.Host, c.r.Header, isListed)
}

// withCause adds to a refusal why the client counts as more distant than its address.
func withCause(reason string, from locality.Place) string {
	if from.Why == "" {
		return reason
	}
	return reason + " (" + from.Why + ")"
}

// hasAnyTag reports whether the user has at least one of the tags.
func (c *request) hasAnyTag(tags ...string) bool { return slices.ContainsFunc(tags, c.user.HasTag) }

func (c *request) isAdmin() bool   { return c.hasAnyTag("administrator") }
func (c *request) isMonitor() bool { return c.hasAnyTag("monitoring", "administrator") }

// authorize checks the user against an access level. Like RabbitMQ, it checks the tags first and
// then the virtual host.
func (c *request) authorize(level accessLevel) error {
	if !c.hasAnyTag("management", "monitoring", "policymaker", "administrator") &&
		(level != accessClient || !c.hasVHostAccess(c.vars["vhost"])) {
		return notAuthorised("Not management user")
	}
	switch {
	case level == accessMonitor && !c.isMonitor():
		return notAuthorised("Not monitor user")
	case (level == accessAdmin || level == accessDownload) && !c.isAdmin():
		return notAuthorised("Not administrator user")
	case level == accessPolicymaker && !c.hasAnyTag("policymaker", "administrator"),
		level == accessPolicymaker && !c.canAccessPathVHost():
		return notAuthorised("User not authorised to access object")
	case (level == accessVHost || level == accessClient) && !c.canAccessPathVHost(),
		level == accessVHostOrMonitor && !c.isMonitor() && !c.canAccessPathVHost():
		return notAuthorised("User not authorised to access virtual host")
	}
	return nil
}

// canAccessPathVHost reports whether the user may access the virtual host in the path. It is also
// true if that virtual host does not exist, because the handler reports that instead.
func (c *request) canAccessPathVHost() bool {
	vhost, ok := c.vars["vhost"]
	if !ok || c.isAdmin() || c.hasVHostAccess(vhost) {
		return true
	}
	_, err := c.broker().VHosts.Get(vhost)
	return err != nil
}

// hasVHostAccess reports whether the user has a permission in a virtual host.
func (c *request) hasVHostAccess(vhost string) bool {
	return c.broker().Auth.CanAccessVHost(c.r.Context(), c.user, vhost, c.clientIP())
}

// vhostFilter returns a function that reports whether the user may see the contents of a virtual
// host. The function caches its results, so use it for one list only.
func (c *request) vhostFilter() func(vhost string) bool {
	if c.isAdmin() {
		return func(string) bool { return true }
	}
	cache := map[string]bool{}
	return func(vhost string) bool {
		ok, cached := cache[vhost]
		if !cached {
			ok = c.hasVHostAccess(vhost)
			cache[vhost] = ok
		}
		return ok
	}
}

// canSeeUser reports whether the user may see the connections of the named user.
func (c *request) canSeeUser(name string) bool { return c.isMonitor() || name == c.user.Name() }
