package postgres

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/testkit/pgtest"
)

// New connects to nothing, so these hosts need not exist.
func TestNewRefuses(t *testing.T) {
	const secret, good = pgtest.Password, "postgres://u:" + pgtest.Password + "@db.invalid/shop"
	for _, c := range []struct{ url, table, want string }{
		{good, "", "choose another"},
		{good, positionsTable, "choose another"},
		{good, strings.Repeat("é", 32), "63 bytes"},
		{good, "a\x00", "NUL"},
		{good, "\xff", "UTF-8"},
		{"host=db.invalid password=" + secret, "t", "postgres://"},
		{"postgres://u:a@" + secret + "@db.invalid/shop", "t", "%40"},
		{"postgres://u:a?b@" + secret + "@db.invalid/shop", "t", "%40"},
		{"postgres://u:1/" + secret + "@db.invalid/shop", "t", "%2F"},
		{"postgres://u:%zz" + secret + "@db.invalid/shop", "t", "%25"},
		{"postgres://u:" + secret + "/shop", "t", "port"},
		{good + "?sslmode=yes", "t", "sslmode"},
		{good + "?sslmode=", "t", "sslmode is empty"},
		{good + "?port=1&channel_binding=&user=d", "t", "channel_binding is empty"},
		{good + "?sslcrl=x", "t", "sslcrl"},
		{good + "?gssencmode=require", "t", "gssencmode"},
		{good + "?ssl_mode=verify-full", "t", `unknown parameter "ssl_mode"`},
		{good + "?sslMode=verify-full", "t", `unknown parameter "sslMode"`},
		{good + "?ssl=require", "t", `unknown parameter "ssl"`},
		{good + "?sslmode=require&channelbinding=require", "t", `unknown parameter "channelbinding"`},
		{good + "?password=a&" + secret + "=b", "t", "%26"},
	} {
		_, err := New(Options{URL: c.url, Table: c.table})
		wantError(t, err, c.want)
	}
}

func (f fixture) login(url string) error {
	w := f.writer(Options{URL: url, Table: "logins"})
	defer w.Close()
	return w.openAndWrite()
}

func testLogins(f fixture) {
	s := f.server
	good := s.URL("shop")
	must(f, f.login(good+"?keepalives=1&gssencmode=disable&client_encoding=LATIN1&options=-c%20timezone%3DAsia/Kathmandu&application_name=a@b"))
	must(f, f.login(fmt.Sprintf("postgres:///shop?user=petiole&host=%s&port=%d", s.Dir, s.Port)))
	must(f, f.login("postgresql://petiole@"+net.JoinHostPort(url.PathEscape(s.Dir), fmt.Sprint(s.Port))+"/shop"))
	must(f, f.login(fmt.Sprintf("postgres://petiole@/shop?host=%s/none,%[1]s&port=%d&target_session_attrs=read-write", s.Dir, s.Port)))
	wantError(f, f.login(strings.Replace(good, "@", "x@", 1)), "password authentication failed", "PGPASSFILE")
	wantError(f, f.login(s.URL("none")), "CREATE DATABASE")
	wantError(f, f.login(good+"?options=-c%20time_zone%3DUTC"), "time_zone", "URL's parameters")
	wantError(f, f.login(good+"?options=-c%20default_transaction_read_only%3Don"), "primary")
	wantError(f, f.login(good+"?options=-c%20default_transaction_read_only%3Don&target_session_attrs=read-write"), "list the primary")
	f.sql("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0", "")
	wantError(f, f.login(s.URL("latin")), "LATIN1", "UTF8")

	noCA := good + "?sslrootcert=" + s.Dir + "/none&sslmode="
	must(f, f.login(noCA+"disable"))
	wantError(f, f.login(noCA+"disable&sslmode=require"), "CA file", "put it back") // New has accepted it
	notPEM, err := s.WriteFile("der", []byte{0x30})
	must(f, err)
	wantError(f, f.login(good+"?sslcert="+notPEM+"&sslkey="+notPEM), "openssl pkey")
	wantError(f, f.login(good+"?require_auth=password"), "change the URL's require_auth")
	for name, value := range map[string]string{"PGREQUIRESSL": "1", "PGGSSENCMODE": "require", "PGREQUIREPEER": "x", "PGSSLMINPROTOCOLVERSION": "TLSv1.3"} {
		f.Setenv(name, value)
		wantError(f, f.login(good), name)
		f.Setenv(name, "")
	}

	file := filepath.Join(f.TempDir(), "pgpass")
	f.Setenv("PGPASSFILE", file)
	f.Setenv("PGPASSWORD", "")
	w := f.writer(Options{URL: strings.Replace(good, ":"+pgtest.Password, "", 1), Table: "logins"})
	wantError(f, w.open(), "PGPASSFILE")
	must(f, os.WriteFile(file, []byte("127.0.0.1:*:shop:petiole:"+pgtest.Password+"\n"), 0o600))
	must(f, w.open())
}

func testPasswords(f fixture) {
	set := func(password string) { f.sql("ALTER USER petiole PASSWORD '"+password+"'", "") }
	defer set(pgtest.Password)
	// PostgreSQL leaves the last one unchanged, because SASLprep forbids the emoji.
	for _, password := range []string{"120m²", "Größe", "ﬁ\u00a0Ａ", "a\u00adb\u200bc", "²😀"} {
		set(password)
		good := strings.Replace(f.server.URL("shop"), pgtest.Password, url.QueryEscape(password), 1)
		must(f, f.login(good))
		wantError(f, f.login(strings.Replace(good, "@", "x@", 1)), "password authentication failed")
	}
}

// certificate returns a file with a self-signed certificate that has ip as its Common Name, and its key.
func (f fixture) certificate(ip string, alternatives ...net.IP) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(f, err)
	template := &x509.Certificate{NotBefore: morning, NotAfter: time.Now().Add(time.Hour), IPAddresses: alternatives}
	template.Subject.CommonName = ip
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(f, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(f, err)
	path, err := f.server.WriteFile(ip+".pem", append(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...))
	must(f, err)
	return path
}

// nearby finds every host on this machine.
type nearby struct{ network.Network }

func (nearby) LookupHost(context.Context, string) ([]string, error) {
	return []string{"127.0.0.1"}, nil
}

// loginFar logs in as if the server were on another machine.
func (f fixture) loginFar(query string) error {
	far := strings.Replace(f.server.URL("shop"), "127.0.0.1", "db.test", 1)
	return f.writer(Options{URL: far + query, Table: "logins", Network: nearby{network.System}}).open()
}

func testTLS(f fixture) {
	mode := f.server.URL("shop") + "?sslmode="
	wantError(f, f.loginFar(""), "ssl = on", "sslmode=disable")
	must(f, f.loginFar("?sslmode=disable"))
	wantError(f, f.login(mode+"require"), "ssl = on")
	wantError(f, f.login(mode+"prefer&channel_binding=require"), "change the URL's channel_binding")
	onlyTLS, err := f.server.WriteFile("hba", []byte("local all all trust\nhostssl all all 127.0.0.1/32 scram-sha-256\n"))
	must(f, err)
	serve := func(cert string) {
		f.server.Crash()
		wantError(f, f.login(mode+"prefer"), "connection refused", "check that PostgreSQL runs")
		must(f, f.server.Start("fsync=off", "ssl=on", "ssl_cert_file="+cert, "ssl_key_file="+cert, "hba_file="+onlyTLS))
	}
	right, other := f.certificate("127.0.0.1", net.IPv4(127, 0, 0, 1)), f.certificate("127.0.0.2", net.IPv4(127, 0, 0, 2))
	serve(right)
	for _, m := range []string{"allow", "prefer", "require&channel_binding=require", "verify-full&sslrootcert=" + right} {
		must(f, f.login(mode+m))
	}
	must(f, errors.Join(f.loginFar(""), f.loginFar("?application_name=x")))
	wantError(f, f.login(mode+"disable"), "pg_hba.conf admits")
	wantError(f, f.login(mode+"verify-ca&sslrootcert="+other), "sslrootcert")
	for _, m := range []string{"allow", "prefer"} {
		wantError(f, f.login(strings.Replace(mode, "@", "x@", 1)+m), "password authentication failed", "PGPASSFILE")
	}
	wantError(f, f.login(mode+"require&sslcertmode=require"), "ssl_ca_file")
	onlyCommonName := f.certificate("127.0.0.1")
	serve(onlyCommonName)
	must(f, f.login(mode+"verify-full&sslrootcert="+onlyCommonName))
	wantError(f, f.login(mode+"verify-full&sslrootcert="+other), "unknown authority")
	serve(other)
	must(f, f.login(mode+"verify-ca&sslrootcert="+other))
	wantError(f, f.login(mode+"verify-full&sslrootcert="+other), "127.0.0.2", "as its certificate does")

	onlyTLS, err = f.server.WriteFile("impostor", []byte("local all all trust\nhostssl all all 127.0.0.1/32 password\n"))
	must(f, err)
	serve(right)
	wantError(f, f.loginFar(""), "channel binding", "sslmode=require")
	must(f, errors.Join(f.loginFar("?sslmode=require"), f.loginFar("?sslrootcert="+right)))
}

func TestCommonName(t *testing.T) {
	for i, c := range []struct {
		host, commonName string
		cert, ca         x509.Certificate
		want             bool
	}{
		{host: "db.test", commonName: "DB.test", want: true},
		{host: "db.a.test", commonName: "*.a.test", want: true},
		{host: "db.b.a.test", commonName: "*.a.test"},
		{host: "db.test", commonName: "other.test"},
		{host: "db.test"},
		{host: "db.test", commonName: "db.test", cert: x509.Certificate{DNSNames: []string{"other.test"}}},
		{host: "db.test", commonName: "db.test", cert: x509.Certificate{IPAddresses: []net.IP{net.IPv6loopback}}, want: true},
		{host: "db.test", commonName: "db.test", ca: x509.Certificate{PermittedDNSDomains: []string{"other.test"}}},
		{host: "127.0.0.1", commonName: "127.0.0.1", cert: x509.Certificate{IPAddresses: []net.IP{net.IPv6loopback}}},
		{host: "127.0.0.1", cert: x509.Certificate{DNSNames: []string{"127.0.0.1"}}, want: true},
	} {
		c.cert.Subject.CommonName = c.commonName
		if err := verifyHost([]*x509.Certificate{&c.cert, &c.ca}, c.host); (err == nil) != c.want {
			t.Errorf("case %d, %s with %q: %v", i, c.host, c.commonName, err)
		}
	}
}
