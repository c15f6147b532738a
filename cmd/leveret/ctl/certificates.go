package ctl

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// expiringListeners returns the listeners whose certificate expires within the given number of
// days, weeks, months or years.
func (r *run) expiringListeners(within int, unit string) ([]Table, error) {
	_, err := r.call(http.MethodGet, "health/checks/certificate-expiration/"+api.Path(strconv.Itoa(within), unit), nil)
	var e *api.StatusError
	if !errors.As(err, &e) || e.Status != http.StatusServiceUnavailable || isBrokerStopped(err) {
		return nil, err
	}
	v, err := Parse(e.Body)
	if err != nil {
		return nil, err
	}
	t, _ := v.(Table)
	return tables(t.get("expired")), nil
}

func checkCertificates(f *pflag.FlagSet) action {
	within := f.Int("within", 4, "length of the period to check, in --unit")
	unit := f.String("unit", "weeks", "unit of --within: days, weeks, months or years")
	return func(r *run) error {
		r.banner("Checking certificate expiration on node %s ...", r.nodeName())
		period := fmt.Sprintf("%d %s", *within, *unit)
		if *within == 1 {
			period = strings.TrimSuffix(period, "s")
		}
		all, err := r.expiringListeners(*within, *unit)
		switch {
		case api.HasStatus(err, http.StatusBadRequest):
			return r.command.argumentError(r.tool, r.args, err.Error())
		case err != nil:
			return err
		case len(all) == 0:
			r.printPassed("No certificates are expiring within " + period + ".")
			return nil
		}
		text := ""
		for _, l := range all {
			text += fmt.Sprintf("\n%s on port %v: %s", l.text("protocol"), l.get("port"), l.text("certfile_expires_on"))
		}
		text = "Some certificates expire within " + period + ":" + text
		return r.checkFailed(failed(exitUnavailable, text), Pair{"expired", list(all)}, Pair{"message", text})
	}
}

// tlsVersions prints the valid values of ssl_options.versions.
func tlsVersions(r *run) error {
	r.banner("Listing all TLS versions supported by the runtime...")
	all := []any{"tlsv1.3", "tlsv1.2", "tlsv1.1", "tlsv1"}
	r.printValue(Table{{"versions", all}}, strings.Join(toStrings(all), "\n"))
	return nil
}

// certificates prints the certificates that the TLS listeners present to clients.
func certificates(r *run) error {
	r.banner("Certificates of node %s ...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	var lines []string
	all := []any{}
	for _, l := range f.listeners() {
		if p := l.text("protocol"); !strings.HasSuffix(p, "/ssl") && !strings.HasPrefix(p, "https") {
			continue
		}
		chain, err := r.servedCertificates(l)
		if err != nil {
			return failed(exitUnavailable, fmt.Sprintf("port %v: %v", l.get("port"), err))
		}
		lines = append(lines, listenerLine(l), chain)
		all = append(all, append(l, Pair{"certfile", chain}))
	}
	r.printValue(Table{{"certificates", all}, {"node", r.nodeName()}, {"result", "ok"}}, strings.Join(lines, "\n"))
	return nil
}

// servedCertificates connects to a listener and returns its certificate chain as PEM. It succeeds
// even if the chain is invalid or the listener requires a client certificate.
func (r *run) servedCertificates(listener Table) (string, error) {
	var chain strings.Builder
	o := &tls.Config{InsecureSkipVerify: true,
		VerifyPeerCertificate: func(raw [][]byte, _ [][]*x509.Certificate) error {
			for _, der := range raw {
				_ = pem.Encode(&chain, &pem.Block{Type: "CERTIFICATE", Bytes: der}) // writing to a Builder cannot fail
			}
			return nil
		}}
	c, err := r.dialListener(strings.Trim(listener.text("interface"), "[]"), fmt.Sprint(listener.get("port")))
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(dialTimeout)) // on error, the handshake fails too
	if err := tls.Client(c, o).Handshake(); err != nil && chain.Len() == 0 {
		return "", err
	}
	return strings.TrimSuffix(chain.String(), "\n"), nil
}
