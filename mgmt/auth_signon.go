package mgmt

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

// SingleSignOn obtains tokens for browsers from identity providers, using the OAuth 2.0
// authorization code flow with PKCE. The tokens stay in this node's sessions, and the management UI
// never sees an access token.
type SingleSignOn interface {
	// Providers returns the names and labels of the providers to choose from.
	Providers() [][2]string
	// AllowsPasswords reports whether the UI also offers login by password.
	AllowsPasswords() bool
	// IsIdPInitiated reports whether logins start at the identity provider, which posts a token in
	// the form field access_token.
	IsIdPInitiated() bool
	// Begin returns the URL of the provider's login page, and the PKCE verifier that Finish needs
	// together with the authorization code. back is the callback URL.
	Begin(ctx context.Context, provider, back, state string) (address, verifier string, err error)
	Finish(ctx context.Context, provider, back, code, verifier string) (token string, _ ProviderSession, _ error)
}

// ProviderSession is a browser's login at an identity provider. Calls of CanRefresh and Refresh must
// not overlap.
type ProviderSession interface {
	CanRefresh() bool
	// Refresh returns a new access token.
	Refresh(ctx context.Context) (token string, err error)
	// LogoutURL returns the URL that ends the login and then sends the browser to returnTo, or "".
	LogoutURL(returnTo string) string
}

// signOnCallbackPath is where providers redirect browsers after the login. It is RabbitMQ's path,
// so that existing provider configurations keep working.
const signOnCallbackPath = "/js/oidc-oauth/login-callback.html"

const (
	signOnCookie  = "leveret-sign-on"
	signOnTimeout = 10 * time.Minute // for the login at the provider
)

// signOnOptions lists the login methods that the management UI should offer.
func (c *request) signOnOptions() (api.SignOn, error) {
	o := api.SignOn{Passwords: !c.srv.opt.API.NoPasswords}
	if s := c.srv.opt.SignOn; s != nil {
		o.Passwords, o.IdPInitiated = o.Passwords && s.AllowsPasswords(), s.IsIdPInitiated()
		for _, w := range s.Providers() {
			o.Providers = append(o.Providers, api.Provider{Name: w[0], Label: w[1]})
		}
	}
	return o, nil
}

// beginSignOn redirects a browser to a provider's login page. A cookie stores the state and the
// verifier, which prove that the same browser returns.
func (s *Server) beginSignOn(w http.ResponseWriter, r *http.Request) {
	c := s.newRequest(w, r)
	if s.opt.SignOn == nil || r.Method != http.MethodGet {
		c.fail(notFound())
		return
	}
	provider, state := r.URL.Query().Get("way"), rand.Text()
	address, verifier, err := s.opt.SignOn.Begin(r.Context(), provider, c.signOnCallbackURL(), state)
	if err != nil {
		c.signOnFailed(err)
		return
	}
	c.setSignOnCookie(url.Values{"state": {state}, "verifier": {verifier}, "way": {provider}}.Encode(), signOnTimeout)
	http.Redirect(w, r, address, http.StatusSeeOther)
}

// finishSignOn handles the provider's callback, and exchanges the authorization code for a token.
func (s *Server) finishSignOn(w http.ResponseWriter, r *http.Request) {
	c := s.newRequest(w, r)
	cookie, err := r.Cookie(signOnCookie)
	if s.opt.SignOn == nil || r.Method != http.MethodGet || err != nil {
		c.signOnFailed(errSignOnNotStarted)
		return
	}
	text, _ := url.QueryUnescape(cookie.Value)
	saved, _ := url.ParseQuery(text) // an invalid cookie has no state, and is rejected below
	given := r.URL.Query()
	state := saved.Get("state")
	c.setSignOnCookie("", -time.Second)
	switch {
	case state == "" || subtle.ConstantTimeCompare([]byte(state), []byte(given.Get("state"))) != 1:
		c.signOnFailed(errSignOnNotStarted)
		return
	case given.Get("code") == "":
		c.signOnFailed(fmt.Errorf("the identity provider returned no authorization code: %.100q %.500q",
			given.Get("error"), given.Get("error_description")))
		return
	}
	token, provider, err := s.opt.SignOn.Finish(r.Context(), saved.Get("way"), c.signOnCallbackURL(), given.Get("code"),
		saved.Get("verifier"))
	if err == nil {
		err = c.beginTokenSession(token, provider)
	}
	if err != nil {
		c.signOnFailed(err)
		return
	}
	http.Redirect(w, r, s.opt.API.Prefix()+"/?sign-on=done", http.StatusSeeOther)
}

// idpInitiatedLogin handles a login that starts at the identity provider. The node cannot verify
// that the browser's user started that login, so this flow must be enabled explicitly.
func (s *Server) idpInitiatedLogin(w http.ResponseWriter, r *http.Request) {
	c := s.newRequest(w, r)
	if s.opt.SignOn == nil || !s.opt.SignOn.IsIdPInitiated() || r.Method != http.MethodPost {
		c.fail(notFound())
		return
	}
	if err := (&route{}).admitBody(c); err != nil {
		c.refuse(err)
		return
	}
	if err := c.beginTokenSession(c.r.PostFormValue("access_token"), nil); err != nil {
		c.signOnFailed(err)
		return
	}
	http.Redirect(w, r, s.opt.API.Prefix()+"/?sign-on=done", http.StatusSeeOther)
}

var errSignOnNotStarted = badRequest("the login was not started in this browser, or it has expired")

// beginTokenSession logs in with a token and starts a management UI session. provider may be nil.
func (c *request) beginTokenSession(token string, provider ProviderSession) error {
	if err := c.authenticate("", token); err != nil {
		return err
	}
	if err := c.authorize(accessAnyTag); err != nil {
		return err
	}
	if err := c.broker().Auth.EnsureLoginKey(c.r.Context()); err != nil {
		return err
	}
	now, ttl := c.broker().Now(), cmp.Or(c.srv.opt.API.SessionFor, defaultSessionTTL)
	id := rand.Text()
	c.srv.externalSessions.add(c.broker(), id, &externalSession{user: c.user, attempt: c.attempt,
		expiresAt: now.Add(ttl), provider: provider})
	c.setCookie(id, int(ttl/time.Second))
	return nil
}

// isHTTPS reports whether the browser uses HTTPS, possibly to a proxy that terminates TLS. In a list
// of proxies, the first is the one that the browser reached. The headers need no trust, because a
// client that forges them affects only its own cookies and redirects.
func (c *request) isHTTPS() bool {
	first := func(header string) string {
		value, _, _ := strings.Cut(c.r.Header.Get(header), ",")
		return strings.ToLower(strings.TrimSpace(value))
	}
	for pair := range strings.SplitSeq(first("Forwarded"), ";") {
		if pair = strings.TrimSpace(pair); pair == "proto=https" || pair == `proto="https"` {
			return true
		}
	}
	return c.r.TLS != nil || first("X-Forwarded-Proto") == "https"
}

// browserURL returns the URL of a path as the browser sees this node.
func (c *request) browserURL(path string) string {
	scheme := "http"
	if c.isHTTPS() {
		scheme = "https"
	}
	return scheme + "://" + c.r.Host + c.srv.opt.API.Prefix() + path
}

func (c *request) signOnCallbackURL() string { return c.browserURL(signOnCallbackPath) }

// setSignOnCookie sets the cookie for a sign-on in progress. Unlike the session cookie it is
// SameSite=Lax, so that the browser sends it when the provider redirects back.
func (c *request) setSignOnCookie(value string, ttl time.Duration) {
	http.SetCookie(c.w, &http.Cookie{Name: signOnCookie, Value: url.QueryEscape(value),
		Path: c.srv.opt.API.Prefix() + "/", MaxAge: int(ttl / time.Second),
		HttpOnly: true, Secure: c.isHTTPS(), SameSite: http.SameSiteLaxMode})
}

// signOnFailed logs the reason and redirects to the management UI, which shows a generic failure.
func (c *request) signOnFailed(err error) {
	c.srv.opt.Logger.Warn("single sign-on to the management UI failed", "err", err)
	http.Redirect(c.w, c.r, c.srv.opt.API.Prefix()+"/?sign-on=failed", http.StatusSeeOther)
}
