package frontend

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/leveretmq/leveret/internal/locality"
)

// pageTrust says what a login may not rely on, because of the web page that has opened the connection. A browser lets
// any page open a WebSocket to any address, and lends it the browser's own address and stored credentials. The zero
// value restricts nothing. It applies to clients that send no Origin header, to origins in WebSocket.AllowOrigins and
// to pages that the browser has loaded from its own machine.
type pageTrust struct {
	// foreign is the origin of any other page. Its connection does not count as loopback. That includes a page from
	// the host that the request names: the owner of a host name can make it resolve to 127.0.0.1 (DNS rebinding).
	foreign string
	// crossSite is true if the foreign page is not from that host either. It may then use neither the client
	// certificate nor the Authorization header. DNS rebinding obtains neither, since they are bound to the host name.
	crossSite bool
}

// checkOrigin decides on the Origin headers of a request for host. The error is a *refusal.
func (o *WebSocket) checkOrigin(origins []string, host string) (pageTrust, error) {
	if len(origins) == 0 {
		return pageTrust{}, nil
	}
	if len(origins) > 1 {
		return pageTrust{}, refuse(http.StatusBadRequest, "the request has more than one Origin header")
	}
	origin := origins[0]
	for _, allowed := range o.AllowOrigins {
		if allowed == "*" || normalOrigin(allowed) == normalOrigin(origin) {
			return pageTrust{}, nil
		}
	}
	if len(o.AllowOrigins) > 0 {
		return pageTrust{}, refuse(http.StatusForbidden, "origin %.100q is not listed in allow_origins", origin)
	}
	page := locality.HostName(origin) // empty for "null", which any page can send from a sandboxed frame
	if locality.IsLocalURL(origin) {
		return pageTrust{}, nil
	}
	return pageTrust{foreign: fmt.Sprintf("%.100q", origin),
		crossSite: page == "" || page != locality.HostName("//"+host)}, nil
}

// normalOrigin returns an origin as browsers send it: in lower case, without a default port or a trailing slash.
func normalOrigin(origin string) string {
	origin = strings.TrimSuffix(strings.ToLower(origin), "/")
	switch {
	case strings.HasPrefix(origin, "http://"):
		return strings.TrimSuffix(origin, ":80")
	case strings.HasPrefix(origin, "https://"):
		return strings.TrimSuffix(origin, ":443")
	}
	return origin
}

// explain adds the page's origin, and the next step, to the reason for a refused login.
func (p pageTrust) explain(err error) error {
	return fmt.Errorf("%w (a web page from the foreign origin %s opened the connection; "+
		"to trust the page, add its origin to allow_origins)", err, p.foreign)
}
