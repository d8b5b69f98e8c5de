package config

import (
	"crypto/sha256"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/certs"
	"petiole/internal/nats/access/secret"
)

// Load reads the file at path for program p and fills in defaults. The optional functions in the
// last parameter apply overrides, such as flags, before combinations of settings are validated.
// Every error is an *[Error] that names file, line, key, accepted values and remedy.
func Load(path string, p Program, with ...func(*Config)) (*Config, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, &Error{Problems: []*Problem{syntax(path, err)}}
	}
	return loadText(path, text, p, with)
}

// Reload is [Load] for the file that c came from. A pipe would be empty or wait for a writer, so its
// first text is used again.
func (c *Config) Reload(p Program, with ...func(*Config)) (*Config, error) {
	if c.piped == nil {
		return Load(c.Path, p, with...)
	}
	next, err := loadText(c.Path, c.piped, p, with)
	if err == nil {
		next.piped = c.piped
		next.Warnings = append(next.Warnings, &Problem{File: c.Path, What: "a pipe is read only once, so a reload keeps its text", Remedy: "restart to change it"})
	}
	return next, err
}

func loadText(path string, text []byte, p Program, with []func(*Config)) (*Config, error) {
	cfg := Default()
	cfg.Path = path
	if isPipe(path) {
		cfg.piped = text
	}
	tree, problem := parse(path, text)
	if problem != nil {
		return nil, &Error{Problems: []*Problem{problem}}
	}
	d := decodeTree(tree, path, p, cfg)
	top := d.scan(path, text)
	d.keepConsent(cfg, top)
	cfg.Link.Deny = input.Denied(append(d.checkRepeats(top), cfg.Link.Deny...))
	if len(d.problems) == 0 {
		for _, f := range with {
			f(cfg)
		}
		cfg.Link.Deny = ExpandDenials(cfg.Link.Deny, cfg.ServerName)
		d.check(cfg)
		d.checkReplacedStore(cfg, top)
	}
	if len(d.problems) > 0 {
		return nil, (&Error{Problems: d.problems}).sorted()
	}
	cfg.where, cfg.includes = d.where, d.includes
	if len(d.warnings) > 0 {
		cfg.Warnings = append((&Error{Problems: d.warnings}).sorted().Problems, cfg.Warnings...)
	}
	return cfg, nil
}

// topKeys returns the keys that may appear at the top level of a configuration file.
func topKeys(c *Config) []key {
	keys := []key{
		{names: []string{"listen"}, accepts: `"host:port" or a port, 1 to 65535, or -1 for one the system chooses`, set: listenKey(&c.Host, &c.Port)},
		{names: []string{"host", "net"}, accepts: "a host name or address", set: nonEmpty(&c.Host)},
		{names: []string{"port"}, accepts: "1 to 65535, or -1 for one the system chooses", set: portKey(&c.Port)},
		{names: []string{"server_name"}, accepts: "a name without blanks", set: optional(nameKey(&c.ServerName))},
		{names: []string{"max_payload"}, accepts: "bytes, 1 to 64MB", set: intKey(&c.MaxPayload, 1, 64<<20)},
		{names: []string{"max_control_line"}, accepts: "bytes, 64 to 64MB", set: intKey(&c.MaxControlLine, 64, 64<<20)},
		{names: []string{"max_connect_line"}, accepts: "bytes, up to 64MB; 0 for the default", set: intKey(&c.MaxConnectLine, 0, 64<<20)},
		{names: []string{"max_connections", "max_conn"}, accepts: "a number of clients; 0 or -1 for none", set: func(d *decoder, v value, accepts string) {
			intKey(&c.MaxConnections, -1, math.MaxInt32)(d, v, accepts)
			if c.MaxConnections == 0 { // 0 admits no client, as with nats-server
				c.MaxConnections = -1
			}
			if c.MaxConnections < 0 {
				d.warn(v, "admits no client", "remove it for the default of 65536")
			}
		}},
		{names: []string{"max_subscriptions", "max_subs"}, accepts: "a number for each client; 0 or -1 for no limit", set: func(d *decoder, v value, accepts string) {
			intKey(&c.MaxSubs, -1, math.MaxInt32)(d, v, accepts)
			c.MaxSubs = max(c.MaxSubs, 0)
		}},
		{names: []string{"max_sub_tokens", "max_subscription_tokens"}, accepts: "a number of tokens, 1 to 255", set: intKey(&c.MaxSubTokens, 1, math.MaxUint8)},
		{names: []string{"no_header_support"}, accepts: "true or false", set: boolKey(&c.NoHeaders)},
		{names: []string{"no_fast_producer_stall"}, accepts: "true or false", set: boolKey(&c.NoStall)},
		{names: []string{"proxy_protocol"}, accepts: "true or false", set: boolKey(&c.ProxyProtocol)},
		{names: []string{"sender_headers"}, accepts: "true or false", set: boolKey(&c.SenderHeaders)},
		{names: []string{"publish_limits"}, accepts: "a block { default, users }", set: c.PublishLimits.decode},
		{names: []string{"max_pending"}, accepts: "bytes, such as 64MB", set: intKey(&c.MaxPending, 1, math.MaxInt64)},
		{names: []string{"ping_interval"}, accepts: `a duration such as "2m", or seconds`, set: durationKey(&c.PingInterval, time.Millisecond)},
		{names: []string{"ping_max"}, accepts: "a number of pings, at least 1", set: intKey(&c.PingMax, 1, math.MaxInt32)},
		{names: []string{"write_deadline"}, accepts: `a duration such as "10s", or seconds`, set: durationKey(&c.WriteDeadline, time.Millisecond)},
		{names: []string{"authorization"}, accepts: "a block { user, password } or { token } or { users: [...] }", set: c.authorization},
		{names: []string{"no_auth_user"}, accepts: "a name from authorization.users or of an account", set: optional(loginKey(&c.Auth.NoAuthUser))},
		{names: []string{"accounts"}, accepts: "a block { NAME { users: [...], exports: [...], imports: [...] }, ... }", set: c.accounts},
		{names: []string{"system_account", "system"}, accepts: "the name of an account", set: optional(loginKey(&c.SystemAccount))},
		{names: []string{"mappings", "maps"}, accepts: mappingsAccepted, set: mappingsKey(&c.Mappings)},
		{names: []string{"tls"}, accepts: "a block { cert_file, key_file, ca_file, ... }", set: serverTLSKey(&c.TLS, clientTLSKeys)},
		{names: []string{"websocket", "ws"}, accepts: "a block { port, tls, no_tls, allowed_origins, ... }", set: c.webSocket},
		{names: []string{"mqtt"}, accepts: "a block { port, tls, ... }", set: c.mqtt},
		{names: []string{"leafnodes", "leaf"}, accepts: "a block { listen, authorization, tls, remotes } at a hub, or { remotes } at an edge", set: c.leafNodes},
		{names: []string{"allow_non_tls"}, accepts: "true or false", set: boolKey(&c.AllowNonTLS)},
		{names: []string{"client_advertise"}, accepts: `"host:port"`, set: func(d *decoder, v value, accepts string) {
			s, _ := v.raw.(string)
			host, port, err := net.SplitHostPort(s)
			n, err2 := strconv.ParseInt(port, 10, 32)
			if err != nil || err2 != nil || host == "" || n < 1 || n > 65535 {
				d.wrong(v, accepts)
				return
			}
			c.ClientAdvertise = s
		}},
		{names: []string{"lame_duck_duration"}, accepts: `a duration of at least "30s"`, set: durationKey(&c.LameDuck, 30*time.Second)},
		{names: []string{"lame_duck_grace_period"}, accepts: `a duration such as "10s"`, set: durationKey(&c.LameDuckGrace, 0)},
		{names: []string{"jetstream"}, accepts: "true, false, or a block { store_dir, max_mem, max_file, sync_interval }", set: c.jetstream},
		{names: []string{"store_dir", "storedir"}, accepts: "a directory", set: func(d *decoder, v value, accepts string) {
			inside := c.JetStream.StoreDir // set by the jetstream block, which is decoded first
			nonEmpty(&c.JetStream.StoreDir)(d, v, accepts)
			if inside != "" && c.JetStream.StoreDir != inside {
				d.fail(v, "jetstream.store_dir names another directory", "", "keep one of them")
			}
		}},
		{names: []string{"http"}, accepts: httpAccepted, set: c.HTTP.listen(&c.HTTP.Port)},
		{names: []string{"http_port", "monitor_port"}, accepts: httpPortAccepted, set: httpPortKey(&c.HTTP.Port)},
		{names: []string{"https"}, accepts: httpAccepted, set: c.HTTP.listen(&c.HTTP.TLSPort)},
		{names: []string{"https_port"}, accepts: httpPortAccepted, set: httpPortKey(&c.HTTP.TLSPort)},
		{names: []string{"http_default"}, accepts: `"host:port" or a port, 1 to 65535`, set: listenKey(&c.HTTP.DefaultHost, &c.HTTP.DefaultPort)},
		{names: []string{"http_login"}, accepts: "auto, always or never", set: c.HTTP.Login.set},
		{names: []string{"http_base_path"}, accepts: `a path such as "/edge"`, set: basePathKey(&c.HTTP.BasePath)},
		{names: []string{"debug"}, accepts: "true or false", set: boolKey(&c.Log.Debug)},
		{names: []string{"trace"}, accepts: "true or false", set: boolKey(&c.Log.Trace)},
		{names: []string{"logtime"}, accepts: "true or false", set: boolKey(&c.Log.Time)},
		{names: []string{"logtime_utc"}, accepts: "true or false", set: boolKey(&c.Log.UTC)},
		{names: []string{"log_file", "logfile"}, accepts: "a file name", set: optional(nonEmpty(&c.Log.File))},
		{names: []string{"logfile_size_limit", "log_size_limit"}, accepts: "bytes, such as 100MB; 0 for no limit", set: intKey(&c.Log.SizeLimit, 0, math.MaxInt64)},
		{names: []string{"logfile_max_num", "log_max_num"}, accepts: "a number of files, the current one included; 0 for no limit", set: intKey(&c.Log.MaxFiles, 0, math.MaxInt32)},
		{names: []string{"log_format"}, accepts: "text or json", set: enumKey(&c.Log.Format, "text", "json")},
		{names: []string{"pid_file", "pidfile"}, accepts: "a file name", set: optional(nonEmpty(&c.PIDFile))},
		{names: []string{"ports_file_dir"}, accepts: "a directory", set: optional(nonEmpty(&c.PortsDir))},
		{names: []string{"hub"}, accepts: "a block { urls, user, password, nkey_seed_file, credentials, linger, tls }", set: c.uplink, only: new(Edge)},
		{names: []string{"exports"}, accepts: "a list of { subjects: [...], to: NAME } or { stream: NAME, to: NAME }", set: c.exports, only: new(Edge)},
		{names: []string{"edges"}, accepts: "a block { listen, tls, users }", set: c.edges, only: new(Hub)},
		{names: []string{"sinks"}, accepts: "a list of " + acceptsSink, set: c.sinks, only: new(Hub)},
		{names: []string{"deliver"}, accepts: "a list of " + acceptsDelivery, set: c.deliver, only: new(Hub)},
		{names: []string{"cluster"}, accepts: "a block { name, listen, routes, nodes, authorization, tls }", set: c.cluster, only: new(Hub)},
		{names: []string{"gateway"}, accepts: "a block { name, listen, gateways, authorization, tls }", set: c.gateway, only: new(Hub)},
		{names: []string{"feature_flags"}, accepts: "a block { js_ack_fc_v2 }", set: c.featureFlags},
		{names: []string{"server_tags"}, accepts: "a tag, or a list of tags", set: c.serverTags},
		{names: []string{"default_js_domain"}, accepts: acceptsDefaultDomains, set: func(d *decoder, v value, _ string) { d.defaultDomains = v }},
	}
	keys = append(keys, linkKeys(c)...)
	keys = append(keys, operatorKeys(c)...)
	keys = append(keys, ignored(topIgnored)...)
	return append(keys, unsupported(topUnsupported)...)
}

// topIgnored maps nats-server's top-level keys that have no effect in Petiole to the reason.
var topIgnored = map[string]string{
	"connect_error_reports":   "a failed connection is logged when its cause changes",
	"reconnect_error_reports": "a failed connection is logged when its cause changes",
	"disable_sublist_cache":   "lookups are cached for each client",
	"no_sublist_cache":        "lookups are cached for each client",
	"max_closed_clients":      "no list of closed clients is kept",
	"max_traced_msg_len":      "payloads are not traced",
	"no_sys_acc":              "without system_account there is none",
	"no_system":               "without system_account there is none",
	"no_system_account":       "without system_account there is none",
	"server_metadata":         "monitoring documents carry `server_tags` only",
	"prof_block_rate":         "there is no profiling port",
	"prof_port":               "there is no profiling port",
}

// topUnsupported are nats-server's top-level keys that Petiole refuses, with
// what to do instead.
var topUnsupported = map[string]string{
	"allowed_algorithms": "remove it: JWTs need Ed25519, and a listed user's nkey logs in with its own algorithm",
	"ocsp":               "remove it: nothing asks an OCSP responder, nor staples its answers; use certificates that expire soon, or `tls { pinned_certs }`",
	"ocsp_cache":         "remove it: nothing asks an OCSP responder",
	"proxies":            "remove it: proxies are not known by keys; `proxy_protocol` takes a client's address from one",
	"remote_syslog":      "use `log_file`, or let the service manager collect standard error",
	"syslog":             "use `log_file`, or let the service manager collect standard error",
	"trace_headers":      "use `trace`",
	"trace_verbose":      "use `trace`",
	"write_timeout":      "remove it: `write_deadline` closes clients that do not read",
}

func unsupported(names map[string]string) []key {
	keys := make([]key, 0, len(names))
	for name, remedy := range names {
		keys = append(keys, key{names: []string{name}, accepts: remedy})
	}
	return keys
}

func ignored(names map[string]string) []key {
	keys := make([]key, 0, len(names))
	for name, why := range names {
		keys = append(keys, key{names: []string{name}, accepts: why, ignored: true})
	}
	return keys
}

func nameKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		s, ok := d.text(v)
		if !ok || s == "" || strings.ContainsAny(s, " \t\r\n") {
			d.wrong(v, accepts)
			return
		}
		*to = s
	}
}

// authorization decodes the authorization block.
func (c *Config) authorization(d *decoder, v value, _ string) {
	a := &c.Auth
	var defaults *Permissions
	var defaultsAt value
	keys := []key{
		{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&a.User)},
		{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&a.Password)},
		{names: []string{"token"}, accepts: "a token or its bcrypt hash", hidden: true, set: secretKey(&a.Token)},
		{names: []string{"timeout"}, accepts: "seconds, or a duration such as \"2s\"", set: durationKey(&a.Timeout, 1)},
		{names: []string{"users"}, accepts: "a list of { user, password, permissions }", set: func(d *decoder, v value, _ string) {
			a.Users = append(a.Users, d.users(v)...)
		}},
		{names: []string{"default_permissions", "default_permission", "permissions"}, accepts: "a block { publish, subscribe }", set: func(d *decoder, v value, accepts string) {
			permissionsKey(&defaults)(d, v, accepts)
			defaultsAt = v
		}},
		{names: []string{"auth_callout", "auth_hook"}, accepts: "a block { issuer, auth_users, account, xkey, allowed_accounts }", set: calloutKey(&a.Callout)},
	}
	keys = append(keys, unsupported(map[string]string{
		"proxy_required": "remove it",
	})...)
	if !d.block(v, keys) {
		return
	}
	switch {
	case a.User != "" && a.Token != "":
		d.fail(v, "user and token exclude each other", "", "keep one of them")
	case len(a.Users) > 0 && (a.User != "" || a.Token != ""):
		d.fail(v, "users excludes user and token", "", "move that login into users")
	case a.User == "" && a.Password != "":
		d.fail(v, "password without user", "", "add user")
	case a.User != "" && a.Password == "":
		d.fail(v, "user without password", "", "add password")
	}
	names := make(map[string]bool)
	for i := range a.Users {
		name := a.Users[i].Name + a.Users[i].Nkey
		if names[name] {
			d.fail(v, fmt.Sprintf("user %s appears twice", show(name)), "", "keep one of them")
		}
		names[name] = true
		if a.Users[i].Permissions == nil && a.Users[i].Account == "" {
			a.Users[i].Permissions = defaults
		}
	}
	if defaults != nil {
		d.warnUnusedDefaults(defaultsAt, a)
	}
	if slices.ContainsFunc(a.Users, func(u User) bool { return u.Account == "" }) {
		d.globalPermissions = defaults
	}
	if defaults != nil && a.User != "" {
		a.Users = []User{{Name: a.User, Password: a.Password, Permissions: defaults}}
		a.User, a.Password = "", ""
	}
}

// users decodes a list of logins.
func (d *decoder) users(v value) (users []User) {
	d.list(v, func(item value) {
		var u User
		if d.block(item, userKeys(&u)) {
			switch {
			case u.Name == "" && u.Nkey == "":
				d.fail(item, "neither user nor nkey is given", "{ user, password, permissions } or { nkey, permissions }", "")
			case u.Nkey != "" && (u.Name != "" || u.Password != ""):
				d.fail(item, "nkey excludes user and password", "", "keep one of them")
			}
		}
		users = append(users, u)
	})
	return users
}

func userKeys(u *User) []key {
	return append([]key{
		{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&u.Name)},
		{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&u.Password)},
		{names: []string{"nkey"}, accepts: "a public user nkey (U...)", hidden: true, set: nkeyKey(&u.Nkey)},
		{names: []string{"permissions", "permission", "authorization"}, accepts: "a block { publish, subscribe }", set: permissionsKey(&u.Permissions)},
		{names: []string{"allowed_connection_types", "connection_types", "clients"}, accepts: connTypesAccepted, set: restricting(connTypesKey(&u.ConnTypes), "allows every connection type")},
	}, unsupported(map[string]string{
		"proxy_required": "remove it",
	})...)
}

const connTypesAccepted = "STANDARD, IN_PROCESS, WEBSOCKET, MQTT, MQTT_WS, LEAFNODE or LEAFNODE_WS, or a list of them"

// connTypesKey returns a function that stores a user's connection types, given by nats-server's
// names.
func connTypesKey(to *[]string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			s, ok := item.raw.(string)
			s = strings.ToUpper(s)
			if !ok || !slices.Contains([]string{"STANDARD", "IN_PROCESS", "WEBSOCKET", "MQTT", "MQTT_WS", "LEAFNODE", "LEAFNODE_WS"}, s) {
				d.wrong(item, accepts)
				return
			}
			*to = append(*to, s)
		})
	}
}

func permissionsKey(to **Permissions) func(*decoder, value, string) {
	return func(d *decoder, v value, _ string) {
		p := &Permissions{}
		*to = p
		keys := []key{
			{names: []string{"publish", "pub", "import"}, accepts: "a subject, a list, or a block { allow, deny }", set: subjectsKey(&p.Publish, validSubject)},
			{names: []string{"subscribe", "sub", "export"}, accepts: "a subject, a list, or a block { allow, deny }", set: subjectsKey(&p.Subscribe, validPermission)},
			{names: []string{"allow_responses", "publish_allow_responses"}, accepts: "true, false, or a block { max, expires }", set: func(d *decoder, v value, accepts string) {
				switch raw := v.raw.(type) {
				case bool:
					if raw {
						p.Responses = &Responses{Max: 1, Expires: 2 * time.Minute}
					}
				case map[string]any:
					r := &Responses{Max: 1, Expires: 2 * time.Minute}
					d.block(v, []key{
						{names: []string{"max", "max_msgs", "max_messages", "max_responses"}, accepts: "a number of messages, or -1 for no limit", set: intKey(&r.Max, -1, math.MaxInt32)},
						{names: []string{"expires", "expiration", "ttl"}, accepts: `a duration such as "2m"`, set: durationKey(&r.Expires, math.MinInt64)},
					})
					p.Responses = r
				default:
					d.wrong(v, accepts)
				}
			}},
		}
		d.block(v, keys)
		d.warnEmptyPermissions(v, p, keys)
	}
}

func subjectsKey(to *Subjects, valid func(string) bool) func(*decoder, value, string) {
	const accepts = "a subject such as \"plant.>\", or a list of subjects"
	return func(d *decoder, v value, _ string) {
		if _, ok := v.raw.(map[string]any); ok {
			d.block(v, []key{
				{names: []string{"allow"}, accepts: accepts, set: subjectListKey(&to.Allow, valid)},
				{names: []string{"deny"}, accepts: accepts, set: subjectListKey(&to.Deny, valid)},
			})
			return
		}
		subjectListKey(&to.Allow, valid)(d, v, accepts)
	}
}

// validPermission checks a subject with wildcards, optionally followed by a
// queue group as nats-server allows for subscriptions.
func validPermission(s string) bool {
	subj, queue, grouped := strings.Cut(s, " ")
	return validSubject(subj) && (!grouped || len(strings.Fields(queue)) == 1)
}

// validSubject checks a subject with wildcards.
func validSubject(s string) bool {
	if strings.ContainsAny(s, " \t\r\n\f") {
		return false
	}
	tokens := strings.Split(s, ".")
	for i, t := range tokens {
		if t == "" || t == ">" && i < len(tokens)-1 {
			return false
		}
	}
	return true
}

var storeDirNames = []string{"store_dir", "storedir", "store"}

// jetstream decodes the top-level jetstream key, which is a word such as "enabled" or a block.
func (c *Config) jetstream(d *decoder, v value, accepts string) {
	js := &c.JetStream
	switch raw := v.raw.(type) {
	case bool:
		js.Enabled = raw
	case string:
		switch strings.ToLower(raw) {
		case "enabled", "enable":
			js.Enabled = true
		case "disabled", "disable":
			js.Enabled = false
		default:
			d.wrong(v, accepts)
		}
	case map[string]any:
		js.Enabled = true
		d.block(v, slices.Concat([]key{
			{names: storeDirNames, accepts: "a directory", set: nonEmpty(&js.StoreDir)},
			{names: []string{"max_mem", "max_mem_store", "max_memory_store"}, accepts: "bytes, such as 256MB, or -1 for no limit", set: serverQuotaKey(&js.MaxMemory)},
			{names: []string{"max_file", "max_file_store"}, accepts: "bytes, such as 10GB, or -1 for no limit", set: serverQuotaKey(&js.MaxStore)},
			{names: []string{"sync_interval", "sync"}, accepts: `always, or a duration such as "100ms"`, set: func(d *decoder, v value, accepts string) {
				if s, ok := v.raw.(string); ok && strings.EqualFold(s, "always") {
					js.SyncInterval = 0
					return
				}
				ownDurationKey(&js.SyncInterval, time.Millisecond)(d, v, accepts)
			}},
			{names: []string{"compress_exports"}, accepts: "true or false", set: optionalBoolKey(&js.CompressExports)},
			{names: []string{"enabled", "enable"}, accepts: "true or false", set: boolKey(&js.Enabled)},
			{names: []string{"domain"}, accepts: "a name without blanks, dots, quotes or wildcards", set: func(d *decoder, v value, accepts string) {
				nameKey(&js.Domain)(d, v, accepts)
				if strings.ContainsAny(js.Domain, ".*>") || fmt.Sprintf("%q", js.Domain) != `"`+js.Domain+`"` {
					d.wrong(v, accepts)
				}
			}},
			{names: []string{"limits"}, accepts: "a block { max_ack_pending, max_request_batch, max_ha_assets }", set: js.Limits.decode},
			{names: []string{"unique_tag"}, accepts: `a prefix of server tags, such as "az:"`, only: new(Hub), set: func(d *decoder, v value, accepts string) {
				nonEmpty(&js.UniqueTag)(d, v, accepts)
				js.UniqueTag = strings.ToLower(strings.TrimSpace(js.UniqueTag))
			}},
		}, ignored(jetStreamIgnored), unsupported(map[string]string{
			"key":                 "encrypt the disk underneath",
			"ek":                  "encrypt the disk underneath",
			"encryption_key":      "encrypt the disk underneath",
			"prev_key":            "encrypt the disk underneath",
			"prev_ek":             "encrypt the disk underneath",
			"prev_encryption_key": "encrypt the disk underneath",
			"cipher":              "encrypt the disk underneath",
			"tpm":                 "encrypt the disk underneath",
			"strict":              "remove it: Petiole is always strict, and refuses a request with an unknown field",
		})))
	default:
		d.wrong(v, accepts)
	}
}

func (l *JetStreamLimits) decode(d *decoder, v value, _ string) {
	const accepts = "a number; 0 for no limit"
	d.block(v, append([]key{
		{names: []string{"max_ack_pending"}, accepts: accepts, set: intKey(&l.MaxAckPending, -1, math.MaxInt32)},
		{names: []string{"max_request_batch"}, accepts: accepts, set: intKey(&l.MaxRequestBatch, -1, math.MaxInt32)},
		{names: []string{"max_ha_assets"}, accepts: accepts, set: intKey(&l.MaxHAAssets, -1, math.MaxInt32)},
	}, unsupported(map[string]string{
		"batch":                 "remove it: the limits of atomic batches are fixed",
		"default_max_consumers": "set max_consumers on the accounts or the streams",
		"duplicate_window":      "set it on the streams",
	})...))
}

// jetStreamIgnored maps each of nats-server's tuning keys in the jetstream block to the reason why
// it has no effect in Petiole.
var jetStreamIgnored = map[string]string{
	"extension_hint":          "JetStream never extends across a leaf node",
	"info_queue_limit":        "clients that send many requests are throttled",
	"max_buffered_msgs":       "the log throttles publishers",
	"max_buffered_size":       "the log throttles publishers",
	"max_concurrent_io":       "streams share a log",
	"max_outstanding_catchup": "replicas catch up as fast as they can store",
	"meta_compact":            "the list of streams is compacted automatically",
	"meta_compact_size":       "the list of streams is compacted automatically",
	"meta_compact_sync":       "the list of streams is compacted automatically",
	"request_queue_limit":     "clients that send many requests are throttled",
}

// uplink decodes the edge's hub block.
func (c *Config) uplink(d *decoder, v value, _ string) {
	u := &Uplink{}
	sum := sha256.New()
	before := len(d.problems)
	ok := d.block(v, []key{
		{names: []string{"urls", "url"}, accepts: `"quic://host:port", or a list of them`, set: stringsKey(&u.URLs, validHubURL)},
		{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&u.User)},
		{names: []string{"password", "pass"}, accepts: "a password", hidden: true, set: loginKey(&u.Password)},
		{names: []string{"nkey_seed_file"}, accepts: "a file that holds a user nkey seed (SU...)", set: nonEmpty(&u.NkeySeedFile)},
		{names: []string{"credentials", "creds"}, accepts: "a credentials file, with a user's JWT and seed", set: nonEmpty(&u.Credentials)},
		{names: []string{"linger"}, accepts: `a duration such as "5s"`, set: ownDurationKey(&u.Linger, 0)},
		{names: []string{"tls"}, accepts: "a block { ca_file, server_name, pinned }", set: func(d *decoder, v value, _ string) {
			d.block(v, []key{
				{names: []string{"ca_file"}, accepts: "a PEM file", set: nonEmpty(&u.CAFile)},
				{names: []string{"server_name"}, accepts: "the name in the hub's certificate", set: nonEmpty(&u.ServerName)},
				{names: []string{"pinned", "pin"}, accepts: "the SHA-256 fingerprint of the hub's certificate, sha256: and 64 hex digits, or a list of them", set: restricting(pinKey(&u.Pinned), "trusts every certificate that an authority has signed for the hub's name")},
			})
			ca := d.readable(v, "ca_file", u.CAFile)
			sum.Write(ca)
			u.Authorities = certs.InPEM(ca)
		}},
	})
	if !ok || len(d.problems) > before {
		return
	}
	switch {
	case len(u.URLs) == 0:
		d.fail(v, "urls is missing", `"quic://host:port", or a list of them`, "name the hub")
	case u.User != "" && u.NkeySeedFile != "":
		d.fail(v, "user and nkey_seed_file exclude each other", "", "keep one of them")
	case u.Credentials != "" && u.User+u.NkeySeedFile != "":
		d.fail(v, "credentials exclude user and nkey_seed_file", "", "keep one of them")
	case u.User == "" && u.Password != "":
		d.fail(v, "password without user", "", "add user")
	case u.User != "" && u.Password == "":
		d.fail(v, "user without password", "", "add password") // a hub requires a password for every edge user
	}
	if seed := d.readable(v, "nkey_seed_file", u.NkeySeedFile); seed != nil {
		sum.Write(seed)
		if _, err := secret.UserSeed(seed); err != nil {
			v.key += ".nkey_seed_file"
			d.fail(v, fmt.Sprintf("%s: %v", u.NkeySeedFile, err), "a file that holds a user nkey seed (SU...)", "")
		}
	}
	if file := d.readable(v, "credentials", u.Credentials); file != nil {
		sum.Write(file)
		if _, _, err := secret.Credentials(file); err != nil {
			v.key += ".credentials"
			d.fail(v, fmt.Sprintf("%s: %v", u.Credentials, err), "a file as `nsc` writes it, with a user's JWT and seed", "")
		}
	}
	sum.Sum(u.Digest[:0])
	c.Uplink = u
}

var hexPin = lazyregexp.New(`^[0-9a-fA-F]{64}$`)

func pinKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			s, ok := item.raw.(string)
			hex, _ := strings.CutPrefix(strings.ReplaceAll(s, ":", ""), "sha256")
			if !ok || !hexPin().MatchString(hex) {
				d.wrong(item, accepts)
				return
			}
			*to = strings.TrimSpace(*to + " sha256:" + strings.ToLower(hex))
		})
	}
}

func validHubURL(s string) bool {
	u, err := url.Parse(s)
	if err != nil || u.Scheme != "quic" || u.Hostname() == "" || u.User != nil || u.Path != "" && u.Path != "/" || u.RawQuery != "" {
		return false
	}
	if u.Port() == "" {
		return true
	}
	n, err := strconv.ParseInt(u.Port(), 10, 32)
	return err == nil && n >= 1 && n <= 65535
}

// ValidStreamName reports whether name is a valid stream name.
func ValidStreamName(name string) bool { return plan.ValidStream(name) }

// edges decodes a hub's edges block.
func (c *Config) edges(d *decoder, v value, _ string) {
	e := &Edges{Host: AllAddresses, Port: DefaultEdgesPort}
	const streamAccepts = "a stream name, in which * matches any characters, or a list of them"
	d.block(v, []key{
		{names: []string{"listen"}, accepts: `"host:port" or a UDP port, 1 to 65535, or -1 for one the system chooses`, set: listenKey(&e.Host, &e.Port)},
		{names: []string{"host", "net"}, accepts: "a host name or address", set: nonEmpty(&e.Host)},
		{names: []string{"port"}, accepts: "1 to 65535, or -1 for one the system chooses", set: portKey(&e.Port)},
		{names: []string{"advertise"}, accepts: `"host" or "host:port", or a list of them`, set: stringsKey(&e.Advertise, func(s string) bool {
			return !strings.Contains(s, "/") && validHubURL("quic://"+s)
		})},
		{names: []string{"no_advertise"}, accepts: "true or false", set: boolKey(&e.NoAdvertise)},
		{names: []string{"tcp"}, accepts: acceptsTCP, set: e.tcp},
		{names: []string{"admins"}, accepts: acceptsStaff, hidden: true, set: e.staffKey(true)},
		{names: []string{"viewers"}, accepts: acceptsStaff, hidden: true, set: e.staffKey(false)},
		{names: []string{"jwt_rights"}, accepts: "true or false", set: boolKey(&e.JWTRights)},
		{names: []string{"tls"}, accepts: "a block { cert_file, key_file }", set: serverTLSKey(&e.TLS, edgesTLSKeys)},
		{names: []string{"users"}, accepts: "a list of { user, password, account, streams } or { nkey, account, streams }", set: func(d *decoder, v value, _ string) {
			d.list(v, func(item value) {
				var u EdgeUser
				if !d.block(item, append([]key{
					{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&u.User)},
					{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&u.Password)},
					{names: []string{"nkey"}, accepts: "a public user nkey (U...)", hidden: true, set: nkeyKey(&u.Nkey)},
					{names: []string{"account"}, accepts: "the name of one of `accounts`", set: accountKey(&u.Account)},
					{names: []string{"streams"}, accepts: streamAccepts, set: streamListKey(&u.Streams, func(s string) bool {
						return ValidStreamName(strings.ReplaceAll(s, "*", "x"))
					})},
				}, rightsKeys(&u.Rights)...)) {
					return
				}
				switch err := u.Rights.Validate(); {
				case err != nil:
					d.fail(item, err.Error(), "", "")
				case u.Nkey == "" && u.User == "":
					d.fail(item, "neither user nor nkey is given", "{ user, password, streams } or { nkey, streams }", "")
				case u.Nkey != "" && (u.User != "" || u.Password != ""):
					d.fail(item, "nkey excludes user and password", "", "keep one of them")
				case u.User != "" && u.Password == "":
					d.fail(item, "password is missing", "", "give the user a password, or use nkey")
				case len(u.Streams) == 0 && u.Rights.IsZero():
					d.fail(item, "streams is missing", streamAccepts, "say `streams: \"*\"` if it may fill every stream")
				}
				e.Users = append(e.Users, u)
			})
		}},
	})
	c.Edges = e
}

// accountKey returns a function that stores the name of an account. The global account is stored as
// "".
func accountKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		nonEmpty(to)(d, v, accepts)
		if *to == accounts.Global {
			*to = ""
		}
	}
}

// checkLink validates the accounts that exports, sinks and edge logins name.
func (d *decoder) checkLink(c *Config, at func(string) value) {
	check := func(v value, name, what string) {
		i := slices.IndexFunc(c.Accounts, func(a Account) bool { return a.Name == name })
		switch {
		case name == "" && c.Operator != nil:
			d.warnings = append(d.warnings, &Problem{
				File: v.file, Line: v.line, Key: v.key, What: "names no account, so it refers to streams of " + accounts.Global + ", which has no users in operator mode",
				Remedy: "add `account` with the account's public key; `storage move` moves existing streams",
			})
		case name == "":
		case name == c.SystemAccount && v.key == "link.account":
			d.fail(v, fmt.Sprintf("the system account %s cannot use the link", show(name)), "", "name another account")
		case c.Operator != nil && nkeys.IsValidPublicAccountKey(name): // in operator mode any account key is accepted here, because the account's JWT is known only at run time
		case i < 0:
			d.fail(v, "there is no account "+show(name), "the name of one of accounts", "")
		case name == c.SystemAccount:
			d.fail(v, fmt.Sprintf("the system account %s has no streams", show(name)), "", "name another account")
		case c.Accounts[i].JetStream == nil:
			d.warnings = append(d.warnings, &Problem{
				File: v.file, Line: v.line, Key: v.key, What: fmt.Sprintf("account %s has no JetStream: %s", show(name), what),
				Remedy: "add `jetstream: enabled` to it",
			})
		}
	}
	for _, e := range c.Exports {
		check(at("exports"), e.Account, "its streams are not served")
	}
	for _, x := range c.Deliver {
		check(at("deliver"), x.Account, "it has nothing to deliver")
	}
	for i := range c.Sinks {
		check(at("sinks"), c.Sinks[i].Account, "its sinks have nothing to write")
	}
	if c.Link.Account != "" || c.UsesLink() {
		check(at("link.account"), c.Link.Account, "it can have no imports or exports")
	}
	d.checkEntries(c, at)
	d.checkStaff(c, at)
	if c.Edges == nil {
		return
	}
	for _, u := range c.Edges.Users {
		check(at("edges.users"), u.Account, "edges that fill its streams are refused")
	}
}

// check validates combinations of settings.
func (d *decoder) check(c *Config) {
	at := func(key string) value {
		if w, ok := d.where[key]; ok {
			return value{file: w.file, line: w.line, key: key}
		}
		return value{file: c.Path, key: key}
	}
	if int64(c.MaxPayload) > c.MaxPending {
		d.fail(at("max_payload"), fmt.Sprintf("%d is more than max_pending (%d), so the largest message could never be delivered", c.MaxPayload, c.MaxPending), "", "raise max_pending")
	}
	if c.LameDuckGrace >= c.LameDuck {
		d.fail(at("lame_duck_grace_period"), fmt.Sprintf("%v is not less than lame_duck_duration (%v)", c.LameDuckGrace, c.LameDuck), "", "shorten it")
	}
	d.applyHTTPDefault(c, at)
	d.checkStaffPort(c, at)
	d.checkHTTP(c, at)
	if c.AllowNonTLS && c.TLS == nil {
		d.fail(at("allow_non_tls"), "TLS is not configured", "", "add a `tls` block, or remove it")
	}
	users := func(u User) value { // returns the file position of the user list that defines u
		if u.Account != "" {
			return at("accounts")
		}
		return at("authorization.users")
	}
	for _, u := range c.Auth.Users {
		if u.Name != "" && u.Password == "" && c.needsPassword(u.Name) && !c.delegated(u) {
			d.fail(users(u), fmt.Sprintf("user %s has no password, so nobody can log in as that user", show(u.Name)), "", "give the user one, use nkey, or let certificates name users with `tls { verify_and_map }`")
		}
	}
	if name := c.Auth.NoAuthUser; name != "" && !c.hasUser(name) {
		d.fail(at("no_auth_user"), "there is no user "+show(name), "a name from authorization.users or of an account", "")
	}
	c.checkCallout(d, at)
	const byDefault = "$SYS" // the default name of the system account, as with nats-server
	switch name := c.SystemAccount; {
	case c.Operator != nil:
		d.checkOperator(c, at)
	case name == "" && c.hasAccount(byDefault):
		c.SystemAccount = byDefault
	case name == byDefault && !c.hasAccount(name):
		c.SystemAccount = "" // the default system account is not configured and has no users, so run without one
	case name != "" && !c.hasAccount(name):
		d.fail(at("system_account"), "there is no account "+show(name), "the name of one of accounts", "")
	}
	if _, guarded := d.where["authorization"]; !guarded && !c.Link.Clients && c.Operator == nil && c.Auth.NoAuthUser == "" {
		c.Auth.Guests = len(c.Auth.Users) > 0 && len(c.Accounts) == 1 && c.Accounts[0].Name == c.SystemAccount
	}
	d.warnEmptyLogins(c, at)
	d.checkPorts(c, at)
	d.checkWebSocket(c, at)
	d.checkMQTT(c, at)
	d.checkLeafNodes(c, at)
	d.applyDefaultDomains(c)
	d.checkLink(c, at)
	d.checkCluster(c, at)
	d.checkGateway(c, at)
	for _, a := range c.Accounts {
		if a.Name == c.SystemAccount && a.JetStream != nil {
			d.fail(at("accounts"), "the system account "+show(a.Name)+" cannot have JetStream", "", "remove `jetstream` there, and keep streams in another account")
		}
	}
	served := c.connTypes()
	for _, u := range c.Auth.Users {
		if len(u.ConnTypes) > 0 && !slices.ContainsFunc(u.ConnTypes, func(t string) bool { return slices.Contains(served, t) }) {
			w := users(u)
			d.warnings = append(d.warnings, &Problem{
				File: w.file, Line: w.line, Key: w.key, What: fmt.Sprintf("user %s cannot connect", show(u.Name+u.Nkey)),
				Remedy: "the only connection types here are " + strings.Join(served, ", ") + ": add one to allowed_connection_types",
			})
		}
	}
	if len(c.Deliver) > 0 && !c.JetStream.Enabled {
		d.fail(at("deliver"), "it reads a stream of JetStream, which is off", "", "turn `jetstream` on, or remove `deliver` from this node")
	}
	d.failIf(at("live"), plan.CheckDeliveries(c.Link.Imports, c.Link.Live...))
	if len(c.Sinks) > 0 && !c.JetStream.Enabled {
		d.fail(at("sinks"), "a sink reads a stream of JetStream, which is off", "", "turn `jetstream` on, or remove `sinks` from this node")
	}
	if len(c.Exports) > 0 && !c.JetStream.Enabled {
		d.fail(at("exports"), "streams can only be exported with JetStream, which is off", "", "turn `jetstream` on")
	}
	if slices.ContainsFunc(c.Accounts, func(a Account) bool { return a.JetStream != nil }) && !c.JetStream.Enabled {
		w := at("accounts")
		d.warnings = append(d.warnings, &Problem{
			File: w.file, Line: w.line, Key: w.key, What: "no account has JetStream, which is off",
			Remedy: "add `jetstream { store_dir: ... }`",
		})
	}
	if c.Edges != nil && !c.JetStream.Enabled {
		d.fail(at("edges"), "a hub stores exports in JetStream, which is off", "", "turn `jetstream` on")
	}
}

// decodeTree fills cfg from a parsed file. The decoder that it returns lists the problems.
func decodeTree(tree map[string]any, path string, p Program, cfg *Config) *decoder {
	d := &decoder{program: p}
	d.variables(tree)
	d.block(value{raw: tree, file: path}, topKeys(cfg))
	d.implyJetStream(cfg)
	return d
}

// implyJetStream turns JetStream on for MQTT and both ends of a link, unless the file has that key.
func (d *decoder) implyJetStream(cfg *Config) {
	needed := len(cfg.Exports) > 0 || cfg.UsesLink() || cfg.Edges != nil || cfg.MQTT != nil
	if _, said := d.where["jetstream"]; !said && needed {
		cfg.JetStream.Enabled = true
	}
}
