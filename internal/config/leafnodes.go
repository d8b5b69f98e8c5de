package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/lazyregexp"
)

// DefaultLeafPort is the port of a remote's URL that names none.
const DefaultLeafPort = 7422

// LeafNodes configures the connections to nats-servers. A hub accepts them as leaf nodes, and an edge
// joins them as one. Zero durations stand for the defaults.
type LeafNodes struct {
	Host        string
	Port        int    // 0: no leaf node is accepted; -1 lets the system choose
	Advertise   string // "host:port" that leaf nodes are told
	NoAdvertise bool
	TLS         *TLS
	Users       []User // if empty, a leaf node logs in like a client
	Account     string // the account of a leaf node whose login names none; empty: the global account
	AuthTimeout time.Duration
	MinVersion  string
	Compression Compression

	Remotes     []LeafRemote // without the disabled ones
	Reconnect   time.Duration
	DialTimeout time.Duration

	WriteDeadline time.Duration
	Isolate       bool // isolate_leafnode_interest
}

// Compression says how the traffic to a leaf node or remote is compressed.
type Compression struct {
	Mode          string // off, accept, s2_auto, s2_fast, s2_better or s2_best; empty: s2_auto
	RTTThresholds []time.Duration
}

// leafNodes decodes the leafnodes block.
func (c *Config) leafNodes(d *decoder, v value, _ string) {
	l := &c.LeafNodes
	const duration = `a duration such as "2s", or seconds`
	ok := d.cleanBlock(v, append([]key{
		{names: []string{"listen"}, accepts: `"host:port" or a port, 1 to 65535, or -1 for one the system chooses`, set: listenKey(&l.Host, &l.Port)},
		{names: []string{"host", "net"}, accepts: "a host name or address", set: nonEmpty(&l.Host)},
		{names: []string{"port"}, accepts: httpPortAccepted, set: httpPortKey(&l.Port)},
		{names: []string{"advertise", "leafnode_advertise"}, accepts: advertiseAccepted, set: stringKey(&l.Advertise)},
		{names: []string{"no_advertise"}, accepts: "true or false", set: boolKey(&l.NoAdvertise)},
		{names: []string{"tls"}, accepts: "a block { cert_file, key_file, ca_file, ... }", set: serverTLSKey(&l.TLS, clientTLSKeys)},
		{names: []string{"authorization"}, accepts: "a block { user, password, account } or { users: [...] }", set: l.authorization},
		{names: []string{"min_version", "minimum_version"}, accepts: `a version of nats-server, at least "2.8.0"`, set: l.minVersion},
		compressionKey(&l.Compression),
		{names: []string{"remotes"}, accepts: "a list of { url, account, credentials, tls, ... }", set: func(d *decoder, v value, _ string) {
			d.list(v, func(item value) { l.remote(d, item) })
		}},
		{names: []string{"reconnect", "reconnect_delay", "reconnect_interval"}, accepts: duration, set: durationKey(&l.Reconnect, 0)},
		{names: []string{"dial_timeout"}, accepts: duration, set: durationKey(&l.DialTimeout, 0)},
		{names: []string{"write_deadline"}, accepts: duration, set: durationKey(&l.WriteDeadline, 0)},
		{names: []string{"isolate_leafnode_interest", "isolate"}, accepts: "true or false", set: boolKey(&l.Isolate)},
	}, ignored(map[string]string{
		"ping_interval": "the top level's `ping_interval` applies",
		"ping_max":      "the top level's `ping_max` applies",
		"write_timeout": "a peer that reads nothing for `write_deadline` is disconnected",
	})...))
	if ok && l.Port == 0 && (l.TLS != nil || len(l.Users) > 0 || l.Account != "" || l.Advertise != "" || l.MinVersion != "") {
		d.warn(v, "accepts no leaf nodes without a port, so its keys for them have no effect", "remove them, or add `port` at a hub")
	}
}

func (l *LeafNodes) authorization(d *decoder, v value, _ string) {
	login := func(u *User, more ...key) []key {
		return slices.Concat([]key{
			{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&u.Name)},
			{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&u.Password)},
			{names: []string{"account"}, accepts: "the name of one of `accounts`", set: accountKey(&u.Account)},
		}, more, unsupported(map[string]string{"proxy_required": "remove it"}))
	}
	var one User
	if !d.cleanBlock(v, login(&one,
		key{names: []string{"nkey"}, accepts: "a public user nkey (U...)", hidden: true, set: nkeyKey(&one.Nkey)},
		key{names: []string{"timeout"}, accepts: `seconds, or a duration such as "2s"`, set: durationKey(&l.AuthTimeout, 0)},
		key{names: []string{"users"}, accepts: "a list of { user, password, account }", set: func(d *decoder, v value, accepts string) {
			d.list(v, func(item value) {
				var u User
				switch {
				case !d.cleanBlock(item, login(&u)):
				case u.Name == "":
					d.fail(item, "user is missing", accepts, "")
				case slices.ContainsFunc(l.Users, func(o User) bool { return o.Name == u.Name }):
					d.fail(item, fmt.Sprintf("user %s appears twice", show(u.Name)), "", "keep one of them")
				default:
					l.Users = append(l.Users, u)
				}
			})
		}},
	)) {
		return
	}
	l.Account = one.Account
	switch single := one.Name+one.Nkey != ""; {
	case single && len(l.Users) > 0:
		d.fail(v, "users excludes user and nkey", "", "keep one of them")
	case one.Nkey != "" && one.Name+one.Password != "":
		d.fail(v, "nkey excludes user and password", "", "keep one of them")
	case one.Name == "" && one.Password != "":
		d.fail(v, "password without user", "", "add user")
	case single:
		l.Users = []User{one}
	case len(l.Users) > 0 && l.Account != "": // nats-server puts a listed user without an account into the global one
		d.warn(v, "account has no effect beside users", "give each user its `account`")
		l.Account = ""
	}
}

var versionNumber = lazyregexp.New(`^v?(\d{1,6})\.(\d{1,6})\.\d{1,6}$`)

func (l *LeafNodes) minVersion(d *decoder, v value, accepts string) {
	text, _ := v.raw.(string)
	if m := versionNumber().FindStringSubmatch(text); m != nil {
		major, _ := strconv.Atoi(m[1])
		minor, _ := strconv.Atoi(m[2])
		if major > 2 || major == 2 && minor >= 8 {
			l.MinVersion = strings.TrimPrefix(text, "v")
			return
		}
	}
	d.wrong(v, accepts)
}

// compressionModes maps each spelling of a mode to its name.
var compressionModes = map[string]string{
	"on": "s2_auto", "enabled": "s2_auto", "true": "s2_auto", "auto": "s2_auto", "s2_auto": "s2_auto",
	"off": "off", "disabled": "off", "false": "off", "not supported": "off", "not_supported": "off", "accept": "accept",
	"fast": "s2_fast", "s2_fast": "s2_fast", "better": "s2_better", "s2_better": "s2_better", "best": "s2_best", "s2_best": "s2_best",
}

func compressionKey(to *Compression) key {
	const modes = "off, accept, s2_auto, s2_fast, s2_better or s2_best"
	mode := func(d *decoder, v value, accepts string) {
		to.Mode = compressionModes[strings.ToLower(fmt.Sprint(v.raw))]
		if to.Mode == "" {
			d.wrong(v, accepts)
		}
	}
	thresholds := func(d *decoder, v value, accepts string) {
		var longest time.Duration
		d.list(v, func(item value) {
			var rtt time.Duration
			durationKey(&rtt, 0)(d, item, accepts)
			if rtt > 0 && (rtt < longest || len(to.RTTThresholds) >= 4) {
				d.wrong(item, accepts)
			}
			to.RTTThresholds, longest = append(to.RTTThresholds, rtt), max(longest, rtt)
		})
	}
	return key{names: []string{"compression"}, accepts: modes + ", or a block { mode, rtt_thresholds }", set: func(d *decoder, v value, accepts string) {
		if _, isBlock := v.raw.(map[string]any); !isBlock {
			mode(d, v, accepts)
			return
		}
		d.block(v, []key{
			{names: []string{"mode"}, accepts: modes, set: mode},
			{names: []string{"rtt_thresholds", "thresholds", "rtts", "rtt"}, accepts: `up to four rising durations, such as ["10ms", "50ms"]; "0s" skips a mode`, set: thresholds},
		})
	}}
}

// checkLeafNodes validates the leafnodes block against the program and the other settings.
func (d *decoder) checkLeafNodes(c *Config, at func(string) value) {
	l := &c.LeafNodes
	if d.program == Edge && l.Port != 0 {
		key := "leafnodes.port"
		if _, set := d.where[key]; !set {
			key = "leafnodes.listen"
		}
		d.fail(at(key), "an edge accepts no leaf nodes", "", "run this file with `hub`, or remove the port")
		return
	}
	if d.program == Hub && len(l.Remotes) > 0 && (c.Cluster != nil || c.Gateway != nil) {
		d.fail(at("leafnodes.remotes"), "a hub with `cluster` or `gateway` joins no other server as a leaf node", "",
			"remove the remotes, open `leafnodes { port }`, and give the other server a remote to that port")
		return
	}
	d.checkRemotes(c, at("leafnodes.remotes"))
	d.warnAccountsOverRemote(c, at("leafnodes.remotes"))
	if l.Port == 0 {
		return
	}
	advertised := Listener{Port: l.Port, Advertise: l.Advertise}
	advertised.completeAdvertise(d, at("leafnodes.advertise"))
	l.Advertise = advertised.Advertise
	v := at("leafnodes.authorization")
	if c.Operator != nil && len(l.Users) > 0 {
		d.fail(v, "users cannot be combined with an operator, whose JWTs define all users", "", "remove them")
		return
	}
	if len(l.Users) == 0 {
		d.checkLeafAccount(c, v, l.Account)
	}
	for _, u := range l.Users {
		d.checkLeafAccount(c, v, u.Account)
		if u.Name != "" && u.Password == "" && (l.TLS == nil || !l.TLS.Map) {
			d.fail(v, fmt.Sprintf("user %s has no password, so no leaf node can log in as that user", show(u.Name)), "", "give the user one, or let certificates name users with `tls { verify_and_map }`")
		}
	}
}

func (c *Config) hasAccount(name string) bool {
	return slices.ContainsFunc(c.Accounts, func(a Account) bool { return a.Name == name })
}

func (d *decoder) checkLeafAccount(c *Config, v value, name string) {
	switch {
	case name == "":
	case c.Operator != nil && !nkeys.IsValidPublicAccountKey(name):
		d.fail(v, "there is no account "+show(name), "in operator mode, an account's public key", "")
	case c.Operator == nil && !c.hasAccount(name):
		d.fail(v, "there is no account "+show(name), "the name of one of accounts", "")
	}
}

func (c *Config) leafNeedsLogin() bool { return len(c.LeafNodes.Users) > 0 || c.needsLogin() }

// LeafsOverWebSocket reports whether the WebSocket port accepts leaf nodes. It does not if a peer
// could thereby avoid the only guard of either port: a client certificate, or the login of
// `websocket`.
func (c *Config) LeafsOverWebSocket() bool {
	l, w := &c.LeafNodes, c.WebSocket
	if l.Port == 0 || w == nil {
		return false
	}
	verifies := func(t *TLS) bool { return t != nil && t.Verify }
	return c.leafNeedsLogin() || w.User+w.Token == "" && (!verifies(l.TLS) || verifies(w.TLS))
}

// warnAccountsOverRemote warns of a remote through which nats-server would fetch account JWTs.
func (d *decoder) warnAccountsOverRemote(c *Config, v value) {
	if c.Operator == nil || c.Operator.Resolver == nil || c.Operator.Resolver.Dir == "" {
		return
	}
	if slices.ContainsFunc(c.LeafNodes.Remotes, func(r LeafRemote) bool { return r.Account == c.SystemAccount }) {
		d.warn(v, "this server fetches no account JWTs over a remote, so only users of the accounts that it has can log in",
			"push the accounts while it is connected, list them in resolver_preload, or link it to a hub")
	}
}
