package login

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// WebSession is a browser's login at an identity provider.
type WebSession struct {
	client    *pageClient
	endpoints discovery
	origin    string // the management UI's origin, as the browser sees it
	idToken   string // identifies the login at logout

	refreshToken string // used only by CanRefresh and Refresh, whose calls must not overlap
}

// Finish exchanges an authorization code for an access token.
func (p *WebLogin) Finish(
	ctx context.Context, name, redirectURI, code, verifier string,
) (token string, s *WebSession, err error) {
	c, err := p.find(name)
	if err != nil {
		return "", nil, err
	}
	u, err := url.Parse(redirectURI)
	if err != nil {
		return "", nil, err
	}
	s = &WebSession{client: c, origin: u.Scheme + "://" + u.Host}
	if s.endpoints, err = c.discover(ctx); err != nil {
		return "", nil, err
	}
	r, err := s.requestToken(ctx, parameters{{"grant_type", "authorization_code"}, {"code", code},
		{"redirect_uri", redirectURI}, {"code_verifier", verifier}})
	if err != nil {
		return "", nil, err
	}
	if strings.Count(r.AccessToken, ".") != 2 {
		return "", nil, errors.New("the identity provider returned an opaque access token, but only JWTs are " +
			"supported; for Auth0, set management.oauth_authorization_endpoint_params.audience")
	}
	s.idToken, s.refreshToken = r.IDToken, r.RefreshToken
	return r.AccessToken, s, nil
}

// CanRefresh reports whether the provider has issued a refresh token.
func (s *WebSession) CanRefresh() bool { return s.refreshToken != "" }

// Refresh returns a new access token.
func (s *WebSession) Refresh(ctx context.Context) (token string, err error) {
	r, err := s.requestToken(ctx, parameters{{"grant_type", "refresh_token"}, {"refresh_token", s.refreshToken}})
	if err != nil {
		return "", err
	}
	s.refreshToken = cmp.Or(r.RefreshToken, s.refreshToken) // the provider may accept each only once
	return r.AccessToken, nil
}

// LogoutURL returns the URL that ends the login at the provider and then sends the browser to
// returnTo (OpenID Connect RP-initiated logout). It returns "" if the provider has no such endpoint.
func (s *WebSession) LogoutURL(returnTo string) string {
	endpoint := s.endpoints.EndSession
	if !strings.HasPrefix(endpoint, "https://") && !strings.HasPrefix(endpoint, "http://") {
		return "" // the browser would run a javascript: URL
	}
	params := parameters{{"client_id", s.client.ID}, {"post_logout_redirect_uri", returnTo}}
	if s.idToken != "" {
		params.add("id_token_hint", s.idToken)
	}
	return withQuery(endpoint, params)
}

// tokenResponse is a response of the token endpoint.
type tokenResponse struct {
	AccessToken  string `json:"access_token"`
	RefreshToken string `json:"refresh_token"`
	IDToken      string `json:"id_token"`
	Error        string `json:"error"`
	Description  string `json:"error_description"`

	status int
}

// rejectsClient reports whether the provider may have missed the client's credentials. It has not used up the code or
// the refresh token then.
func (r *tokenResponse) rejectsClient() bool {
	return r.status == http.StatusUnauthorized ||
		slices.Contains([]string{"invalid_client", "unauthorized_client", "invalid_request"}, r.Error)
}

// Entra ID requires an Origin header from a client that is registered as a single-page application,
// and refuses that header from every other client. These are its error codes for the two mistakes.
const (
	entraOriginRequired  = "AADSTS9002327"
	entraOriginForbidden = "AADSTS9002326"
)

// requestToken calls the token endpoint. A provider takes the client secret in the form, through HTTP Basic
// authentication (RFC 6749, section 2.3.1), or both, and that can differ between its clients. requestToken therefore
// tries the other method if the provider rejects the client, and remembers the one that worked.
func (s *WebSession) requestToken(ctx context.Context, params parameters) (tokenResponse, error) {
	c, methods := s.client, s.endpoints.ClientAuthMethods
	basic := c.Secret != "" && (c.usesBasic.Load() ||
		slices.Contains(methods, "client_secret_basic") && !slices.Contains(methods, "client_secret_post"))
	r, err := s.requestAs(ctx, params, basic)
	if err != nil && c.Secret != "" && r.rejectsClient() {
		first := err
		basic = !basic
		if r, err = s.requestAs(ctx, params, basic); err != nil {
			err = fmt.Errorf("%w; with the other method of sending the client secret: %w", first, err)
		}
	}
	if err == nil {
		c.usesBasic.Store(basic)
	}
	return r, err
}

// requestAs calls the token endpoint with one method of client authentication. The configuration does not tell how the
// client is registered, so requestAs retries if Entra ID objects to the Origin header or its absence, and remembers the
// answer.
func (s *WebSession) requestAs(ctx context.Context, params parameters, basic bool) (tokenResponse, error) {
	c := s.client
	if params = slices.Clone(params); !basic {
		params.add("client_id", c.ID)
		if c.Secret != "" {
			params.add("client_secret", c.Secret)
		}
	}
	body := params.encode()
	if len(c.TokenParameters) > 0 {
		body += "&" + encodeMap(c.TokenParameters)
	}
	withOrigin, objection := c.sendsOrigin.Load(), entraOriginRequired
	if withOrigin {
		objection = entraOriginForbidden
	}
	r, err := s.postForm(ctx, body, basic, withOrigin)
	if err != nil && strings.Contains(r.Description, objection) {
		c.sendsOrigin.Store(!withOrigin)
		return s.postForm(ctx, body, basic, !withOrigin)
	}
	return r, err
}

func (s *WebSession) postForm(
	ctx context.Context, body string, basic, withOrigin bool,
) (result tokenResponse, _ error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.endpoints.Token, strings.NewReader(body))
	if err != nil {
		return result, err
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Accept", "application/json")
	if basic {
		r.SetBasicAuth(url.QueryEscape(s.client.ID), url.QueryEscape(s.client.Secret))
	}
	if withOrigin {
		r.Header.Set("Origin", s.origin)
	}
	resp, err := s.client.client.Do(r)
	if err != nil {
		return result, withoutURL(err)
	}
	defer resp.Body.Close()
	result.status = resp.StatusCode
	err = json.NewDecoder(io.LimitReader(resp.Body, maxProviderResponseBytes)).Decode(&result)
	if err != nil || result.AccessToken == "" {
		return result, fmt.Errorf("the identity provider returned no token: %d %.100q %.500q",
			resp.StatusCode, result.Error, result.Description)
	}
	return result, nil
}
