package config

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/nats/access/secret"
)

// LeafRemote is a nats-server, or a cluster of them, that an edge joins as a leaf node.
type LeafRemote struct {
	URLs             []*url.URL // each has a port, and the scheme nats-leaf, tls, ws or wss
	NoRandomize      bool
	IgnoreDiscovered bool

	Account     string // the local account; empty: the global account
	Credentials string // a file with a user's JWT and seed
	NkeySeed    string
	TLS         *TLS // its Config is that of a client

	DenyImports, DenyExports []string
	Hub                      bool // the peer counts as the leaf node
	Isolate                  bool
	RequestIsolation         bool
	Compression              Compression
	WSCompression            bool
	WSNoMasking              bool

	DialTimeout, FirstInfoTimeout time.Duration
	Proxy                         *LeafProxy
}

// WebSocket reports whether the remote's URLs are those of WebSocket.
func (r *LeafRemote) WebSocket() bool { return isWebSocket(r.URLs[0]) }

func isWebSocket(u *url.URL) bool { return u.Scheme == "ws" || u.Scheme == "wss" }

// LeafProxy is the HTTP proxy through which an edge reaches a remote.
type LeafProxy struct {
	URL     *url.URL // has a port, the scheme http or https, and the login if there is one
	Timeout time.Duration
	TLS     *TLS // its Config is that of a client
}

// remote decodes one element of `remotes`.
func (l *LeafNodes) remote(d *decoder, v value) {
	const (
		urlsAccepted = `"nats-leaf://` + secret.ExampleLogin + `host:port", or the same with tls://, ws:// or wss://, or a list of them`
		duration     = `a duration such as "2s", or seconds`
		subjects     = `a subject such as "plant.>", or a list of subjects`
		yesNo        = "true or false"
	)
	var r LeafRemote
	var disabled bool
	const noCluster = "an edge is not part of a cluster"
	if !d.cleanBlock(v, append([]key{
		{names: []string{"url"}, accepts: urlsAccepted, hidden: true, set: r.urls},
		{names: []string{"urls"}, accepts: urlsAccepted, hidden: true, set: r.urls},
		{names: []string{"no_randomize", "dont_randomize"}, accepts: yesNo, set: boolKey(&r.NoRandomize)},
		{names: []string{"ignore_discovered_servers"}, accepts: yesNo, set: boolKey(&r.IgnoreDiscovered)},
		{names: []string{"account", "local"}, accepts: "the name of one of `accounts`", set: accountKey(&r.Account)},
		{names: []string{"credentials", "creds"}, accepts: "a credentials file, with a user's JWT and seed", set: nonEmpty(&r.Credentials)},
		{names: []string{"nkey", "seed"}, accepts: "a user nkey seed (SU...)", hidden: true, set: func(d *decoder, v value, accepts string) {
			r.NkeySeed, _ = v.raw.(string)
			if _, err := secret.UserSeed([]byte(r.NkeySeed)); err != nil {
				d.wrong(v, accepts)
			}
		}},
		{names: []string{"tls"}, accepts: "a block { ca_file, cert_file, key_file, ... }", set: dialTLSKey(&r.TLS)},
		{names: []string{"deny_imports", "deny_import"}, accepts: subjects, set: subjectListKey(&r.DenyImports, validSubject)},
		{names: []string{"deny_exports", "deny_export"}, accepts: subjects, set: subjectListKey(&r.DenyExports, validSubject)},
		{names: []string{"hub"}, accepts: yesNo, set: boolKey(&r.Hub)},
		{names: []string{"isolate_leafnode_interest", "isolate"}, accepts: yesNo, set: boolKey(&r.Isolate)},
		{names: []string{"request_isolation"}, accepts: yesNo, set: boolKey(&r.RequestIsolation)},
		compressionKey(&r.Compression),
		{names: []string{"ws_compression", "ws_compress", "websocket_compress", "websocket_compression"}, accepts: yesNo, set: boolKey(&r.WSCompression)},
		{names: []string{"ws_no_masking", "websocket_no_masking"}, accepts: yesNo, set: boolKey(&r.WSNoMasking)},
		{names: []string{"first_info_timeout"}, accepts: duration, set: durationKey(&r.FirstInfoTimeout, 0)},
		{names: []string{"dial_timeout"}, accepts: duration, set: durationKey(&r.DialTimeout, 0)},
		{names: []string{"proxy"}, accepts: "a block { url, username, password, timeout, tls }", set: r.proxy},
		{names: []string{"disabled"}, accepts: yesNo, set: boolKey(&disabled)},
	}, ignored(map[string]string{"jetstream_cluster_migrate": noCluster, "js_cluster_migrate": noCluster})...)) || disabled {
		return
	}
	r.Credentials = expandPath(r.Credentials)
	switch {
	case len(r.URLs) == 0:
		d.fail(v, "url is missing", urlsAccepted, "")
	case slices.ContainsFunc(r.URLs, func(u *url.URL) bool { return isWebSocket(u) != r.WebSocket() }):
		d.fail(v, "some URLs are for WebSocket and some are not", "", "keep one kind")
	case r.Credentials != "" && r.NkeySeed != "":
		d.fail(v, "credentials and nkey exclude each other", "", "keep one of them")
	case slices.ContainsFunc(l.Remotes, func(o LeafRemote) bool {
		return o.Account == r.Account && o.Credentials == r.Credentials && o.NkeySeed == r.NkeySeed && reflect.DeepEqual(o.URLs, r.URLs)
	}):
		d.fail(v, "the same remote appears twice", "", "keep one of them")
	default:
		l.Remotes = append(l.Remotes, r)
		r.checkCredentials(d, v)
	}
}

// checkCredentials warns about an unusable credentials file. It is no error, because each attempt to
// connect reads the file again.
func (r *LeafRemote) checkCredentials(d *decoder, v value) {
	if r.Credentials == "" || d.program != Edge {
		return
	}
	file, err := os.ReadFile(r.Credentials)
	if err == nil {
		_, _, err = secret.Credentials(file)
	}
	if err != nil {
		v.key += ".credentials"
		d.warn(v, fmt.Sprintf("cannot use %s: %v", r.Credentials, cause(err)), "the remote stays unconnected until that file holds a user's JWT and seed")
	}
}

// expandPath replaces environment variables and a leading ~, as nats-server does for credentials.
func expandPath(path string) string {
	path = os.ExpandEnv(path)
	if rest, ok := strings.CutPrefix(path, "~"); ok {
		if home, err := os.UserHomeDir(); err == nil {
			return filepath.Join(home, rest)
		}
	}
	return path
}

func (r *LeafRemote) urls(d *decoder, v value, accepts string) {
	d.list(v, func(item value) {
		text, _ := item.raw.(string)
		text = strings.TrimSpace(text)
		if !strings.Contains(text, "://") {
			text = "nats-leaf://" + text
		}
		u, err := url.Parse(text)
		if err != nil || !completePort(u, strconv.Itoa(DefaultLeafPort)) {
			d.wrong(item, accepts)
			return
		}
		if _, rest, _ := strings.Cut(text, "://"); strings.Contains(rest[strings.IndexAny(rest+"/", "/?#"):], "@") { // logs would show a password as the path
			d.fail(item, "has an @ after the host", "", "write /, ? and # in a password as %2F, %3F and %23, and several URLs as a list")
			return
		}
		if u.Scheme != "tls" && !isWebSocket(u) { // nats-server ignores all other schemes
			u.Scheme = "nats-leaf"
		}
		r.URLs = append(r.URLs, u)
	})
}

// completePort gives u the port if it has none. It reports whether host and port are valid.
func completePort(u *url.URL, port string) bool {
	u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port))
	host, _, err := HostPort(u.Host)
	return err == nil && host != ""
}

func (r *LeafRemote) proxy(d *decoder, v value, _ string) {
	p := &LeafProxy{}
	var user, password string
	switch ok := d.cleanBlock(v, []key{
		{names: []string{"url"}, accepts: `"http://host:port" or "https://host:port"`, hidden: true, set: func(d *decoder, v value, accepts string) {
			text, _ := v.raw.(string)
			var err error
			if p.URL, err = url.Parse(text); err != nil || !completePort(p.URL, map[string]string{"http": "80", "https": "443"}[p.URL.Scheme]) ||
				p.URL.Scheme != "http" && p.URL.Scheme != "https" {
				d.wrong(v, accepts)
			}
		}},
		{names: []string{"username"}, accepts: "a user name", set: loginKey(&user)},
		{names: []string{"password"}, accepts: "a password", hidden: true, set: loginKey(&password)},
		{names: []string{"timeout"}, accepts: `a duration such as "10s", or seconds`, set: durationKey(&p.Timeout, 0)},
		{names: []string{"tls"}, accepts: "a block { ca_file, cert_file, key_file, ... }", set: dialTLSKey(&p.TLS)},
	}); {
	case !ok, *p == LeafProxy{} && user+password == "":
	case p.URL == nil:
		d.fail(v, "url is missing", "", "name the proxy")
	case (user == "") != (password == ""):
		d.fail(v, "username or password is missing", "", "give both or neither")
	case p.TLS != nil && p.URL.Scheme != "https":
		d.fail(v, "tls needs a URL that begins with https://", "", "change the URL, or move `tls` into the remote")
	default:
		if user != "" {
			p.URL.User = url.UserPassword(user, password)
		}
		r.Proxy = p
	}
}

// dialTLSKey returns a function that decodes and stores the TLS configuration of a client, for which
// a certificate is optional.
func dialTLSKey(to **TLS) func(*decoder, value, string) {
	return func(d *decoder, v value, _ string) {
		t := &TLS{Timeout: DefaultTLSTimeout, dials: true}
		var insecure bool
		const forListeners = "it applies only to a listener"
		if !d.cleanBlock(v, slices.Concat(
			[]key{{names: []string{"insecure"}, accepts: "true or false", set: boolKey(&insecure)}},
			ignored(map[string]string{
				"verify": "the server's certificate is always verified, unless `insecure` is set", "verify_and_map": forListeners,
				"connection_rate_limit": forListeners, "pinned_certs": forListeners, "verify_cert_and_check_known_urls": forListeners,
			}),
			clientTLSKeys(t),
		)) {
			return
		}
		t.load(d, v)
		if t.Config == nil {
			return
		}

		t.Config.RootCAs, t.Config.InsecureSkipVerify = t.Config.ClientCAs, insecure
		t.SkipVerify = insecure
		if insecure {
			d.warn(v, "`insecure` accepts any certificate, so anyone on the way can read and change the messages", "use `ca_file`")
		}
		*to = t
	}
}

// ClientConfig returns the configuration for a connection to host. t may be nil.
func (t *TLS) ClientConfig(host string) *tls.Config {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if t != nil {
		conf = t.Config.Clone()
	}
	conf.ServerName = host
	return conf
}

// checkRemotes validates the accounts of the remotes.
func (d *decoder) checkRemotes(c *Config, v value) {
	l := &c.LeafNodes
	l.Remotes = slices.DeleteFunc(l.Remotes, func(r LeafRemote) bool {
		absent := r.Account == "$SYS" && c.Operator == nil && !c.hasAccount(r.Account)
		if absent {
			d.warn(v, `the remote of account "$SYS" has no effect, because there is no system account`, "add `accounts { $SYS {} }`")
		}
		return absent
	})
	for _, r := range l.Remotes {
		d.checkLeafAccount(c, v, r.Account)
		if r.Account == "" && c.Operator != nil {
			d.fail(v, "account is missing", "in operator mode, an account's public key", "")
		}
		c.Link.HasRemote = c.Link.HasRemote || r.Account == c.Link.Account
	}
	if c.Link.HasRemote && len(c.Link.Live) > 0 {
		d.fail(v, "the account of a remote also has `live` entries, so messages could circle or arrive twice", "", "remove `live`, or give the remote another `account`")
	}
}
