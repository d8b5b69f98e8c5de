package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/network"
)

const (
	connectTimeout = 10 * time.Second // for each host, unless the URL has connect_timeout
	// maxAnswer bounds a message from the server. An error may quote the largest payload.
	maxAnswer = 80 << 20
)

// These parameters of libpq are unknown to pgconn, which would send them to the server as settings.
var (
	// ignored only tune. Each call has a deadline, and TCP's keep-alives are on.
	ignored = []string{
		"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout",
		"sslcompression", "load_balance_hosts", "fallback_application_name", "gssencmode", "gsslib", "gssdelegation",
	}
	// unsupported demand a check or a peer, so they must not be ignored.
	unsupported = []string{"hostaddr", "requirepeer", "requiressl", "sslcrl", "sslcrldir", "ssl_min_protocol_version", "ssl_max_protocol_version"}
)

// settings are the only parameters that go to the server. Any other may be a misspelt demand for TLS, and the
// server would refuse it only after it has the password.
var settings = []string{"application_name", "client_encoding", "options", "timezone"}

// strayAt matches a URL whose password has a bare @ or /. A part of that password would become the
// host or the database, which errors name.
var strayAt = lazyregexp.New(`^\w+://([^?]*/|[^/]*@)[^?]*@`)

// emptyMode matches a parameter that pgconn would take for its default, which demands no security.
var emptyMode = lazyregexp.New(`\?(?:.*&)?(sslmode|channel_binding|gssencmode)=?(?:&|$)`)

var errURL = errors.New("the URL is malformed; write postgres://USER:PASSWORD@HOST:PORT/DATABASE, with %40, %2F and %25 for @, / and % in a password")

// errFile is no mistake in the configuration, so it fails only the sink.
var errFile = errors.New("a file that the URL needs is unusable")

// fileCause matches pgconn's errors about certificates, keys and service files. They have no type.
var fileCause = lazyregexp.New(`^failed to (read service|configure TLS \((unable|failed) to)`)

// wrongFormat matches those of them that concern a readable file.
var wrongFormat = lazyregexp.New(`to (parse|decode|decrypt|load cert|add CA)`)

// checkEnvironment refuses the variables that stand for unsupported parameters. pgconn ignores them.
func checkEnvironment() error {
	for _, key := range unsupported {
		name := variableOf(key)
		if value := os.Getenv(name); value != "" && value != "0" {
			return fmt.Errorf("sinks do not support %s; remove it from the hub's environment, and use the URL's host and sslmode", name)
		}
	}
	if os.Getenv("PGGSSENCMODE") == "require" {
		return errors.New("sinks do not support PGGSSENCMODE=require; remove it from the hub's environment, and use sslmode=verify-full")
	}
	return nil
}

// parseURL also reads the environment, the password file and the certificates. Its errors never
// quote the URL.
func parseURL(url string, n network.Network) (*pgconn.Config, error) {
	if !strings.HasPrefix(url, "postgres://") && !strings.HasPrefix(url, "postgresql://") || strayAt().MatchString(url) {
		return nil, errURL
	}
	if m := emptyMode().FindStringSubmatch(url); m != nil {
		return nil, fmt.Errorf("the URL's parameter %s is empty; give it a value, or remove it", m[1])
	}
	c, err := parseConfig(url)
	if err == nil && isFar(c) {
		c, err = parseConfig(secured(url))
	}
	if err != nil {
		return nil, withoutURL(err)
	}
	params := c.RuntimeParams
	for _, key := range unsupported {
		if params[key] != "" {
			return nil, fmt.Errorf("sinks do not support the URL's parameter %s; remove it", key)
		}
	}
	if params["gssencmode"] == "require" {
		return nil, errors.New("sinks do not support gssencmode=require; use sslmode=verify-full")
	}
	for _, key := range slices.Concat(ignored, unsupported) {
		delete(params, key)
	}
	for _, key := range slices.Sorted(maps.Keys(params)) {
		if !slices.Contains(settings, key) {
			return nil, unknownParameter(url, key)
		}
	}
	params["client_encoding"] = "UTF8"
	params["application_name"] = cmp.Or(params["application_name"], "petiole")
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, connectTimeout)
	c.MaxProtocolMessageBodyLen = maxAnswer
	verifyLikeLibpq(c.TLSConfig)
	for _, other := range c.Fallbacks {
		verifyLikeLibpq(other.TLSConfig)
	}
	c.LookupFunc = n.LookupHost
	c.DialFunc = func(ctx context.Context, family, addr string) (net.Conn, error) {
		if family == "unix" {
			return n.DialUnix(ctx, addr)
		}
		return n.Dial(ctx, addr)
	}
	return c, nil
}

// isFar reports whether one of the servers is on another machine.
func isFar(c *pgconn.Config) bool {
	far := func(host string) bool { return !strings.HasPrefix(host, "/") && !network.IsLoopback(host) }
	return far(c.Host) || slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool { return far(f.Host) })
}

// secured returns a URL that demands TLS, unless it or the environment has chosen a mode. Without a certificate on
// either side, the server must also prove by SCRAM that it knows the password, and ends this very connection. TLS
// alone would give the password to any server that asks.
func secured(url string) string {
	server, query, _ := strings.Cut(url, "?")
	given := func(key string) bool {
		return strings.Contains("&"+query, "&"+key+"=") || os.Getenv(variableOf(key)) != ""
	}
	if given("sslmode") || given("service") {
		return url
	}
	added := "sslmode=require"
	if !slices.ContainsFunc([]string{"channel_binding", "sslrootcert", "sslcert"}, given) {
		added += "&channel_binding=require"
	}
	return strings.TrimSuffix(server+"?"+added+"&"+query, "&")
}

// variableOf returns the environment variable that stands for a parameter.
func variableOf(key string) string { return "PG" + strings.ToUpper(strings.ReplaceAll(key, "_", "")) }

// unknownParameter names the key, unless it may be a part of a password.
func unknownParameter(url, key string) error {
	const remedy = "use libpq's names, such as sslmode, and options=-c%20NAME%3DVALUE for a setting of the server"
	if _, query, _ := strings.Cut(url, "?"); strings.Contains(strings.ToLower(query), "password") || strings.Contains(query, "@") {
		return errors.New("the URL has an unknown parameter; write %26 for & in a password, " + remedy)
	}
	return fmt.Errorf("the URL has the unknown parameter %.80q; %s", key, remedy)
}

// parseConfig is like [pgconn.ParseConfig], but needs no CA file if the URL turns TLS off.
func parseConfig(url string) (*pgconn.Config, error) {
	c, err := pgconn.ParseConfig(url)
	if err != nil && strings.Contains(url, "sslmode=disable") {
		usesTLS := func(f *pgconn.FallbackConfig) bool { return f.TLSConfig != nil }
		if c, err := pgconn.ParseConfig(url + "&sslrootcert="); err == nil && c.TLSConfig == nil && !slices.ContainsFunc(c.Fallbacks, usesTLS) {
			return c, nil
		}
	}
	return c, err
}

// withoutURL keeps the cause of a parse error. pgconn cannot mask the password of a malformed URL.
func withoutURL(err error) error {
	parse, ok := errors.AsType[*pgconn.ParseConfigError](err)
	if !ok {
		return errURL
	}
	parse.ConnString = ""
	_, cause, _ := strings.Cut(parse.Error(), ": ")
	if strings.Contains(cause, "as URL") {
		return errURL
	}
	if fileCause().MatchString(cause) {
		return fmt.Errorf("%w: %s", errFile, cause)
	}
	return fmt.Errorf("the URL is unusable: %s", cause)
}

// connect parses the URL each time, so a new password file or certificate needs no reload.
func (t *Table) connect(ctx context.Context) error {
	if t.conn != nil {
		return nil
	}
	c, err := parseURL(t.options.URL, t.options.Network)
	if err := cmp.Or(err, checkEnvironment()); err != nil {
		return err
	}
	t.user = c.User
	t.conn, err = pgconn.ConnectConfig(ctx, c)
	if err != nil {
		return connectError{clearest(cmp.Or(errors.Unwrap(err), err))}
	}
	if encoding := t.conn.ParameterStatus("server_encoding"); encoding != "UTF8" {
		return fmt.Errorf("the database has the encoding %s; create one with ENCODING 'UTF8' TEMPLATE template0", encoding)
	}
	return nil
}
