package frontend

import (
	"encoding/base64"
	"testing"
)

// TestNamesInCertificates expects the names that rabbit_cert_info of RabbitMQ 4.2.5 returned for
// certificates with these subjects.
func TestNamesInCertificates(t *testing.T) {
	for _, c := range []struct{ name, subject, distinguished, common string }{
		{"all kinds", "MIIBYTEXMBUGCgmSJomT8ixkARkWB2V4YW1wbGUxEzARBgoJkiaJk/IsZAEZFgNvcmcxCzAJBgNVBAYTAkRFMRwwGgYDVQQIDBNOb3JkcmhlaW4tV2VzdGZhbGVuMQ4wDAYDVQQHDAVLw7ZsbjEVMBMGA1UECQwMRG9tc3RyYcOfZSAx" +
			"MRUwEwYDVQQKDAxNw7xsbGVyIEdtYkgxETAPBgNVBAsMCGF+YiwgImMiMQ4wDAYDVQQqDAVKb3PDqTEOMAwGA1UEKwwFSi4gTS4xCzAJBgNVBCwMAklJMQswCQYDVQRBDAJqbTELMAkGA1UEDAwCRHIxCzAJBgNVBAUTAjQyMRIw" +
			"EAYKCZImiZPyLGQBAQwCdTExHzAdBgkqhkiG9w0BCQEWEGpvc2VAZXhhbXBsZS5vcmcxCjAIBgNVBCkMAU4xETAPBgNVBAMMCCAjSm9zw6kgMQ0wCwYDVQQDDAR6d2Vp",
			`CN=zwei,CN=\ #Jos\C3\A9\ ,2.5.4.41=N,EMAILADDRESS=jose@example.org,UID=u1,SERIALNUMBER=42,TITLE=Dr,PSEUDONYM=jm,GENERATIONQUALIFIER=II,INITIALS=J. M.,` +
				`GIVENNAME=Jos\C3\A9,OU=a\7Eb\, \"c\",O=M\C3\BCller GmbH,2.5.4.9=Domstra\C3\9Fe 1,L=K\C3\B6ln,ST=Nordrhein-Westfalen,C=DE,DC=org,DC=example`, " #José ,zwei"},
		{"Teletex", "MCUxFDASBgNVBAoUC038bGxlciBHbWJIMQ0wCwYDVQQDFARKb3Pp", `CN=Jos\C3\A9,O=M\C3\BCller GmbH`, "José"},
		{"16 bits", "MDQxHzAdBgNVBAoeFgBNAPwAbABsAGUAcgAgAEcAbQBiAEgxETAPBgNVBAMeCAFBAPMAZAF6", `CN=\C5\81\C3\B3d\C5\BA,O=M\C3\BCller GmbH`, "Łódź"},
		{"several in one", "MFExDTALBgNVBAMMBGVpbnMxDTALBgNVBAMMBHp3ZWkxCjAIBgNVBAoMASMxJTAIBgNVBAwMAXQwGQYDVQQLDBJhLCBiOyA8Yz4gKyBcIGQ9ZSM=",
			`TITLE=t+OU=a\, b\; \<c\> \+ \\ d=e#,O=\#,CN=zwei,CN=eins`, "eins,zwei"},
	} {
		raw, err := base64.StdEncoding.DecodeString(c.subject)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := distinguishedName(raw); got != c.distinguished || err != nil {
			t.Errorf("%s: got  %s, %v\nwant %s", c.name, got, err, c.distinguished)
		}
		if got, err := commonNames(raw); got != c.common || err != nil {
			t.Errorf("%s: %q, %v, want %q", c.name, got, err, c.common)
		}
		if _, err := distinguishedName(raw[:len(raw)-1]); err == nil {
			t.Errorf("%s: no error for a truncated subject", c.name)
		}
	}
	if name, err := commonNames([]byte{0x30, 0}); err == nil {
		t.Errorf("an empty subject has the name %q", name)
	}
}
