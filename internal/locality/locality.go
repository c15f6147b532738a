// Package locality decides whether a client is on this machine, in a private network or elsewhere. Every listener that
// trusts localhost uses it.
package locality

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// Place is where a client is.
type Place struct {
	IsLocal  bool // on this machine
	IsPublic bool // not known to be on this machine or in a private network
	// Why says which part of an HTTP request makes the client more distant than its address. It is empty if none does.
	Why string
}

// sharedSpace (RFC 6598) is not routed on the Internet, and Kubernetes and VPNs use it for their networks.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// OfAddress returns the place of an address. An invalid one is public.
func OfAddress(a netip.Addr) Place {
	a = a.Unmap()
	return Place{IsLocal: a.IsLoopback(),
		IsPublic: !a.IsLoopback() && !a.IsPrivate() && !a.IsLinkLocalUnicast() && !sharedSpace.Contains(a)}
}

// The headers, in canonical form, by which proxies reveal themselves. The first ones name the client.
var (
	addressHeaders = []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Cf-Connecting-Ip", "True-Client-Ip"}
	proxyHeaders   = append(slices.Clip(addressHeaders), "Via", "X-Forwarded-Host", "X-Forwarded-Proto",
		"X-Forwarded-Port", "X-Forwarded-Server")
)

// IsProxyHeader reports whether OfRequest takes a header, whose name is in canonical form, as the sign of a proxy.
func IsProxyHeader(name string) bool { return slices.Contains(proxyHeaders, name) }

// OfRequest returns the place of the client behind an HTTP request from peer. trustsOrigin says that the operator has
// listed the request's Origin. Headers only ever make a client more distant, so forging them gains nothing.
//
// A browser lends its own address to any page, and the owner of a host name can make it resolve to 127.0.0.1 (DNS
// rebinding). A local request therefore names this machine in both Host and Origin.
func OfRequest(peer Place, host string, h http.Header, trustsOrigin bool) Place {
	p := peer
	isForeign := func(origin string) bool { return !IsLocalURL(origin) }
	if i := slices.IndexFunc(proxyHeaders, func(name string) bool { return h[name] != nil }); i >= 0 {
		p = Place{IsPublic: peer.IsPublic || !forwardsPrivate(h)}
		if p != peer {
			p.Why = "the request came through a proxy, as its header " + proxyHeaders[i] + " shows"
		}
	} else if i := slices.IndexFunc(h["Origin"], isForeign); peer.IsLocal && i >= 0 && !trustsOrigin {
		p = Place{Why: fmt.Sprintf("the request came from a web page with the foreign origin %.100q", h["Origin"][i])}
	} else if peer.IsLocal && host != "" && !IsLocalURL("//"+host) {
		p = Place{Why: fmt.Sprintf("the request is for the host %.100q instead of localhost", host)}
	}
	return p
}

// forwardsPrivate reports whether the headers name the client, and only by private addresses. A client can add
// addresses, but cannot remove the one that the proxy adds.
func forwardsPrivate(h http.Header) (found bool) {
	isSeparator := func(r rune) bool { return r == ',' || r == ';' }
	for _, name := range addressHeaders {
		for part := range strings.FieldsFuncSeq(strings.Join(h[name], ","), isSeparator) {
			part = strings.ToLower(strings.TrimSpace(part))
			if rest, isFor := strings.CutPrefix(part, "for="); isFor {
				part = strings.Trim(rest, `"`)
			} else if name == "Forwarded" {
				continue
			}
			a, err := netip.ParseAddr(part)
			if err != nil { // it may have a port or brackets
				a, _ = netip.ParseAddr(HostName("//" + part))
			}
			if found = true; OfAddress(a).IsPublic {
				return false
			}
		}
	}
	return found
}

// IsLocalURL reports whether the host of a URL means this machine, whatever a name server says.
func IsLocalURL(address string) bool {
	name := strings.TrimSuffix(HostName(address), ".")
	a, _ := netip.ParseAddr(name)
	return a.IsLoopback() || a.IsUnspecified() || name == "localhost" || strings.HasSuffix(name, ".localhost")
}

// HostName returns the host of a URL in lower case and without its port. It is "" for the origin "null".
func HostName(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return strings.ToLower(u.Hostname())
}
