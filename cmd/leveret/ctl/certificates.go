package ctl

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

func checkCertificates(f *pflag.FlagSet) action {
	within := f.Int("within", 4, "length of the period to check, in --unit")
	unit := f.String("unit", "weeks", "unit of --within: days, weeks, months or years")
	return func(r *run) error {
		r.banner("Checking certificate expiration on node %s ...", r.nodeName())
		period := fmt.Sprintf("%d %s", *within, *unit)
		if *within == 1 {
			period = strings.TrimSuffix(period, "s")
		}
		_, err := r.call(http.MethodGet, "health/checks/certificate-expiration/"+api.Path(strconv.Itoa(*within), *unit), nil)
		var check api.FailedCheck
		details := failedCheck(err, &check)
		switch {
		case err == nil:
			r.printPassed("No certificates are expiring within " + period + ".")
			return nil
		case api.HasStatus(err, http.StatusBadRequest):
			return r.command.argumentError(r.tool, r.args, err.Error())
		case len(check.Expired) == 0: // the node could not run the check
			return err
		}
		text := ""
		for _, l := range check.Expired {
			text += fmt.Sprintf("\n%s on port %v: %s", l.Protocol, l.Port, l.ExpiresOn)
		}
		text = "Some certificates expire within " + period + ":" + text
		return r.checkFailed(failed(exitUnavailable, text), Pair{"expired", details.get("expired")}, Pair{"message", text})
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
		if p := l.Protocol; !strings.HasSuffix(p, "/ssl") && !strings.HasPrefix(p, "https") {
			continue
		}
		if l.Chain, err = r.servedCertificates(l); err != nil {
			return failed(exitUnavailable, fmt.Sprintf("port %v: %v", l.Port, err))
		}
		lines = append(lines, l.String(), l.Chain)
		all = append(all, l)
	}
	r.printValue(Table{{"certificates", all}, {"node", r.nodeName()}, {"result", "ok"}}, strings.Join(lines, "\n"))
	return nil
}

// servedCertificates connects to a listener and returns its certificate chain as PEM. It succeeds
// even if the chain is invalid or the listener requires a client certificate.
func (r *run) servedCertificates(l listener) (string, error) {
	var chain strings.Builder
	o := &tls.Config{InsecureSkipVerify: true,
		VerifyPeerCertificate: func(raw [][]byte, _ [][]*x509.Certificate) error {
			for _, der := range raw {
				_ = pem.Encode(&chain, &pem.Block{Type: "CERTIFICATE", Bytes: der}) // writing to a Builder cannot fail
			}
			return nil
		}}
	c, err := r.dialListener(strings.Trim(l.Interface, "[]"), l.Port)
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
