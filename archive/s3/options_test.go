package s3

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leveretmq/leveret/archive"
)

// clearEnvironment removes the variables that select credentials, or the address of their service.
func clearEnvironment(t *testing.T) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
}

func TestInvalidOptions(t *testing.T) {
	clearEnvironment(t)
	withAuth := func(auth string) func(*Options) {
		return func(o *Options) { o.Auth, o.AccessKeyID, o.SecretAccessKey = auth, "", "" }
	}
	for want, change := range map[string]func(*Options){
		"endpoint is missing":               func(o *Options) { o.Endpoint = "" },
		"endpoint must be a URL":            func(o *Options) { o.Endpoint = "https://" + testID + ":" + testSecret + "@store.test" },
		"endpoint must not contain a user":  func(o *Options) { o.Endpoint = "https://" + testID + ":x@store.test" },
		"endpoint must not have a path":     func(o *Options) { o.Endpoint += "/events" },
		"bucket is missing":                 func(o *Options) { o.Bucket = "" },
		"bucket must be":                    func(o *Options) { o.Bucket = "s3://events" },
		"prefix must be":                    func(o *Options) { o.Prefix = "a/../b" },
		"region must be":                    func(o *Options) { o.Region = "a/b" },
		"addressing must be":                func(o *Options) { o.Addressing = "dns" },
		"storage_class must be":             func(o *Options) { o.StorageClass = "GLACIER" },
		"server_side_encryption must be":    func(o *Options) { o.ServerSideEncryption = "true" },
		"kms_key_id needs":                  func(o *Options) { o.KMSKeyID = "alias/events" },
		"kms_key_id must be":                func(o *Options) { o.KMSKeyID = "a b" },
		"timeout must be":                   func(o *Options) { o.Timeout = -1 },
		"cacertfile needs":                  func(o *Options) { o.Endpoint, o.CAFile = "http://store.test", "ca.pem" },
		"cacertfile cannot be read":         func(o *Options) { o.CAFile = t.TempDir() },
		"auth must be":                      withAuth("chain"),
		"access_key_id is missing":          withAuth(""),
		"auth is environment, but":          withAuth(AuthEnvironment),
		"web_identity_token_file is miss":   withAuth(AuthWebIdentity),
		"access_key_id has no effect":       func(o *Options) { o.Auth = AuthEnvironment },
		"auth_endpoint has no effect":       func(o *Options) { o.AuthEndpoint = "https://sts.test" },
		"secret_access_key and secret_":     func(o *Options) { o.SecretAccessKeyFile = "file" },
		"secret_access_key_file cannot be":  func(o *Options) { o.SecretAccessKey, o.SecretAccessKeyFile = "", testSecret },
		"access_key_id_file must name a fi": func(o *Options) { o.AccessKeyID, o.AccessKeyIDFile = "", writeFile(t, "a\nb") },
		"auth_endpoint is missing": func(o *Options) {
			withAuth(AuthWebIdentity)(o)
			o.WebIdentityTokenFile = writeFile(t, testToken)
		},
	} {
		o := staticOptions("https://store.test")
		change(&o)
		if _, err := New(o); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		} else {
			wantNoSecret(t, err)
		}
	}
}

// storeFor returns a server that refuses requests without the test's access key and the given token.
func storeFor(t *testing.T, token string) *httptest.Server {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		accept(w, r)
		if !strings.Contains(r.Header.Get("Authorization"), "="+testID+"/") || r.Header.Get("X-Amz-Security-Token") != token {
			w.WriteHeader(http.StatusForbidden)
		}
	})
}

func TestEnvironmentIsUsedOnlyIfSelected(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", testID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", testSecret)
	t.Setenv("AWS_SESSION_TOKEN", testToken)
	server := storeFor(t, testToken)
	o := Options{Endpoint: server.URL, Bucket: "events"}
	if _, err := New(o); err == nil {
		t.Error("a store without credentials was accepted")
	}
	o.Auth = AuthEnvironment
	if err := put(t, open(t, o, server)); err != nil {
		t.Error(err)
	}
	// A refusal must not make the store try another source; open fails the test on any other connection.
	o = staticOptions(server.URL)
	wantFailure(t, put(t, open(t, o, server)), archive.Denied, "denied")
}

func TestKeyFilesAreReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{AccessKeyIDFile: writeFile(t, testID+"\n"), SecretAccessKeyFile: writeFile(t, "old\n")}
		p, err := o.staticKeys()
		if err != nil || p.IsExpired() {
			t.Fatalf("new keys: %v", err)
		}
		if err := os.WriteFile(o.SecretAccessKeyFile, []byte(testSecret), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(keyFileInterval)
		if !p.IsExpired() {
			t.Error("the old keys are still in use")
		}
		if v, err := p.RetrieveWithCredContext(nil); err != nil || v.AccessKeyID != testID ||
			v.SecretAccessKey != testSecret {
			t.Errorf("got %+v, %v", v, err)
		}
	})
}

// issueKeys responds as a security token service.
func issueKeys(w http.ResponseWriter, token string) {
	fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
		<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey>
		<SessionToken>%s</SessionToken><Expiration>%s</Expiration></Credentials>
		</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`,
		testID, testSecret, token, time.Now().Add(time.Hour).Format(time.RFC3339))
}

// hangingService is a transport without connections that issues keys once, and then never responds.
type hangingService struct{ requests int }

func (s *hangingService) RoundTrip(r *http.Request) (*http.Response, error) {
	if s.requests++; s.requests > 1 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	issueKeys(w, "session")
	return w.Result(), nil
}

func TestValidKeysOutlastTheTokenService(t *testing.T) {
	clearEnvironment(t)
	synctest.Test(t, func(t *testing.T) {
		o := Options{Auth: AuthWebIdentity, AuthEndpoint: "http://sts.test", WebIdentityTokenFile: writeFile(t, "t")}
		service := &hangingService{}
		p, err := o.provider(nil, "", &http.Client{Transport: service, Timeout: DefaultTimeout})
		if err != nil {
			t.Fatal(err)
		}
		s := &Store{keys: credentials.New(p), renewing: make(chan struct{}, 1), timeout: DefaultTimeout}
		start := time.Now()
		for ; err == nil && time.Since(start) < 2*time.Hour; time.Sleep(time.Second) {
			err = s.request(t.Context(), "k", func(ctx context.Context, _ *watchdog) error { return ctx.Err() })
		}
		wantFailure(t, err, archive.Denied, "security token service")
		if !archive.IsTransient(err) {
			t.Error("a backup would not wait for the service")
		}
		if d := time.Since(start); d.Truncate(time.Minute) != time.Hour || service.requests > 15 {
			t.Errorf("keys for an hour worked for %v, and the service got %d requests", d, service.requests)
		}
	})
}

func TestRefusedKeysAreRenewed(t *testing.T) {
	clearEnvironment(t)
	var count atomic.Int32
	service := serve(t, func(w http.ResponseWriter, _ *http.Request) { issueKeys(w, fmt.Sprint(count.Add(1))) })
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if accept(w, r); r.Header.Get("X-Amz-Security-Token") != "3" {
			http.Error(w, "<Error><Code>ExpiredToken</Code></Error>", http.StatusBadRequest)
		}
	})
	s := open(t, Options{Endpoint: server.URL, Bucket: "events", Auth: AuthWebIdentity, AuthEndpoint: service.URL,
		WebIdentityTokenFile: writeFile(t, testToken)}, server, service)
	err := put(t, s)
	if wantFailure(t, err, archive.Denied, "ExpiredToken"); !archive.IsTransient(err) || count.Load() != 2 {
		t.Errorf("%T after %d sets of keys", err, count.Load())
	}
	count.Store(1) // the next keys are refused too, but not those after them
	if err := errors.Join(put(t, s), put(t, s)); err != nil {
		t.Error(err)
	}
}

func TestListContinuesWithRenewedKeys(t *testing.T) {
	clearEnvironment(t)
	var count atomic.Int32
	service := serve(t, func(w http.ResponseWriter, _ *http.Request) { issueKeys(w, fmt.Sprint(count.Add(1))) })
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch q := r.URL.Query(); {
		case q.Has("continuation-token") && r.Header.Get("X-Amz-Security-Token") == "1":
			http.Error(w, "<Error><Code>ExpiredToken</Code></Error>", http.StatusBadRequest)
		case q.Has("continuation-token") || q.Get("start-after") == "a":
			fmt.Fprint(w, "<ListBucketResult><Contents><Key>b</Key></Contents></ListBucketResult>")
		default:
			fmt.Fprint(w, "<ListBucketResult><Contents><Key>a</Key></Contents><IsTruncated>true</IsTruncated>"+
				"<NextContinuationToken>next</NextContinuationToken></ListBucketResult>")
		}
	})
	s := open(t, Options{Endpoint: server.URL, Bucket: "events", Auth: AuthWebIdentity, AuthEndpoint: service.URL,
		WebIdentityTokenFile: writeFile(t, testToken)}, server, service)
	keys := ""
	if err := s.List(t.Context(), "", func(key string) error { keys += key; return nil }); err != nil || keys != "ab" {
		t.Errorf("listed %q: %v", keys, err)
	}
}

func TestTokenFileOfAnInstanceUsesTheProxy(t *testing.T) {
	clearEnvironment(t)
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", writeFile(t, testToken))
	direct := serve(t, http.NotFound)
	proxy := serve(t, func(w http.ResponseWriter, _ *http.Request) { issueKeys(w, "session") })
	s := open(t, Options{Endpoint: direct.URL, Bucket: "events", Auth: AuthInstance, AuthEndpoint: direct.URL},
		direct, proxy)
	s.transport.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	if err := s.renewKeys(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestWebIdentity(t *testing.T) {
	clearEnvironment(t)
	t.Setenv("AWS_ROLE_ARN", "role")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", writeFile(t, testToken))
	var accepts atomic.Bool
	service := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if token := r.FormValue("WebIdentityToken"); !accepts.Load() || token != testToken || r.FormValue("RoleArn") != "role" {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, "<Error><Code>InvalidIdentityToken</Code><Message>%s</Message></Error>", token)
			return
		}
		issueKeys(w, "session")
	})
	server := storeFor(t, "session")
	s := open(t, Options{Endpoint: server.URL, Bucket: "events", Auth: AuthWebIdentity, AuthEndpoint: service.URL},
		server, service)
	wantFailure(t, put(t, s), archive.Denied, "security token service: it answered InvalidIdentityToken")
	accepts.Store(true)
	if err := put(t, s); err != nil {
		t.Error(err)
	}
}

// The metadata service is a server of this test, on loopback.
func TestInstanceCredentials(t *testing.T) {
	clearEnvironment(t)
	var hasRole atomic.Bool
	service := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !hasRole.Load():
			w.WriteHeader(http.StatusNotFound)
		case strings.HasSuffix(r.URL.Path, "/role"):
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Token": "session", `+
				`"Expiration": "2100-01-01T00:00:00Z"}`, testID, testSecret)
		default:
			fmt.Fprint(w, "role")
		}
	})
	server := storeFor(t, "session")
	s := open(t, Options{Endpoint: server.URL, Bucket: "events", Auth: AuthInstance, AuthEndpoint: service.URL},
		server, service)
	wantFailure(t, put(t, s), archive.Denied, "cannot get credentials from the metadata service")
	hasRole.Store(true)
	if err := put(t, s); err != nil {
		t.Error(err)
	}
}

// The dial function only records the address, so this test opens no connection.
func TestRequestsGoToTheConfiguredAmazonEndpoint(t *testing.T) {
	for _, c := range []struct{ endpoint, bucket, region, want string }{
		{"s3.eu-west-1.amazonaws.com", "events", "", "events.s3.eu-west-1.amazonaws.com"},
		{"s3.xx-future-9.amazonaws.com", "events", "", "events.s3.xx-future-9.amazonaws.com"},
		{"s3.dualstack.eu-west-1.amazonaws.com", "events", "", "events.s3.dualstack.eu-west-1.amazonaws.com"},
		{"s3.dualstack.eu-west-1.amazonaws.com", "my.events", "", "s3.dualstack.eu-west-1.amazonaws.com"},
		{"s3.amazonaws.com", "events", "eu-west-1", "events.s3.eu-west-1.amazonaws.com"},
	} {
		o := staticOptions("https://" + c.endpoint)
		o.Bucket, o.Region = c.bucket, c.region
		dialed := make(chan string, 1)
		s, err := newStore(o, func(_ context.Context, _, address string) (net.Conn, error) {
			dialed <- address
			return nil, errors.New("this test has no server")
		})
		if err != nil {
			t.Fatal(err)
		}
		s.transport.Proxy = nil
		wantFailure(t, put(t, s), archive.Unreachable, "cannot reach")
		if got := <-dialed; got != c.want+":443" {
			t.Errorf("bucket %s at %s: the request went to %s, want %s", c.bucket, c.endpoint, got, c.want)
		}
	}
}
