package mgmt

import (
	"net/url"
	"sync/atomic"

	"github.com/leveretmq/leveret/protocol/frontend"
)

// loginCounters counts HTTP logins. The front ends count their own.
type loginCounters struct {
	succeeded, failed atomic.Uint64
	// the counts at the last reset, which the API subtracts but metrics do not
	baseline atomic.Pointer[[]frontend.LoginCounts]
}

// loginCounts returns the login counts of HTTP and of each client protocol since startup.
func (s *Server) loginCounts() []frontend.LoginCounts {
	web := frontend.LoginCounts{Protocol: "http", Succeeded: s.logins.succeeded.Load(), Failed: s.logins.failed.Load()}
	return append([]frontend.LoginCounts{web}, s.opt.Clients.Logins()...)
}

// authMethods responds with the login options that RabbitMQ's management UI asks for.
func (c *request) authMethods() error {
	return c.respond(object{{"oauth_enabled", false}, {"enable_uaa", false}, {"uaa_client_id", ""},
		{"uaa_location", ""}})
}

// cookieLogin handles the login form of RabbitMQ's management UI.
func (c *request) cookieLogin() error {
	form, err := url.ParseQuery(string(c.body))
	if err != nil {
		return badRequest("the request body is not a URL-encoded form")
	}
	name, password := form.Get("username"), form.Get("password")
	if err := c.loginWithPassword(name, password); err != nil {
		return err
	}
	if err := c.authorize(accessAnyTag); err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "application/json")
	_, err = c.w.Write([]byte("ok"))
	return err
}

// loginAttempts lists the number of login attempts by protocol.
func (c *request) loginAttempts() error {
	if err := c.checkNode(); err != nil {
		return err
	}
	all := list{}
	baseline := c.srv.logins.baseline.Load()
	for i, n := range c.srv.loginCounts() {
		if baseline != nil {
			n.Succeeded, n.Failed = n.Succeeded-(*baseline)[i].Succeeded, n.Failed-(*baseline)[i].Failed
		}
		all = append(all, object{{"protocol", n.Protocol}, {"auth_attempts", n.Succeeded + n.Failed},
			{"auth_attempts_failed", n.Failed}, {"auth_attempts_succeeded", n.Succeeded}})
	}
	return c.respond(all)
}

// loginSources responds with an empty list. Attempts are not tracked by source address, which is
// also RabbitMQ's default.
func (c *request) loginSources() error {
	if err := c.checkNode(); err != nil {
		return err
	}
	return c.respond(list{})
}

// clearAuthCache clears the cached responses of the authentication and authorization backends.
func (c *request) clearAuthCache() error {
	c.broker().Auth.ClearAuthCache()
	return c.respondNoContent()
}

func (c *request) resetLoginAttempts() error {
	if err := c.checkNode(); err != nil {
		return err
	}
	now := c.srv.loginCounts()
	c.srv.logins.baseline.Store(&now)
	return c.respondNoContent()
}
