package node

import (
	"errors"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/secret"
	"petiole/sync/leafnode"
)

// setting is a part of the configuration that a reload compares: its key in the file, how a change
// takes effect, and a function that extracts its value.
type setting struct {
	key string
	how reloading
	of  func(*config.Config) any
}

// ErrStopping refuses a change of the configuration.
var ErrStopping = errors.New("the program is stopping; its next start reads the configuration")

// reloading is how a change to a setting takes effect.
type reloading int

const (
	applied   reloading = iota
	restarts            // the change needs a restart of the process
	relinks             // the change restarts the link to the hub
	relistens           // the change restarts the link to the edges
)

// settings covers every field of the configuration. TestSettingsCoverTheConfiguration checks that.
var settings = []setting{
	{"listen", restarts, func(c *config.Config) any { return [3]any{c.Host, c.Port, c.NoListen} }},
	{"--socket", restarts, func(c *config.Config) any { return c.AdminSocket }},
	{"http", restarts, func(c *config.Config) any { return c.HTTP }},
	{"websocket.listen", restarts, func(c *config.Config) any {
		if c.WebSocket == nil {
			return nil
		}
		return [3]any{c.WebSocket.Host, c.WebSocket.Port, c.WebSocket.Advertise}
	}},
	{"websocket", applied, func(c *config.Config) any {
		if c.WebSocket == nil {
			return nil
		}
		w := *c.WebSocket
		w.ClientPort = comparablePort(w.ClientPort)
		return w
	}},
	{"mqtt.listen", restarts, func(c *config.Config) any {
		if c.MQTT == nil {
			return nil
		}
		return [2]any{c.MQTT.Host, c.MQTT.Port}
	}},
	{"mqtt.plain_listen", restarts, func(c *config.Config) any {
		if c.MQTT == nil || c.MQTT.PlainPort == 0 {
			return nil
		}
		return [2]any{c.MQTT.PlainHost, c.MQTT.PlainPort}
	}},
	{"mqtt", applied, func(c *config.Config) any {
		if c.MQTT == nil {
			return nil
		}
		m := *c.MQTT
		m.ClientPort, m.Bridges = comparablePort(m.ClientPort), nil
		for _, b := range c.MQTT.Bridges {
			m.Bridges = append(m.Bridges, b.Comparable())
		}
		return m
	}},
	{"leafnodes.listen", restarts, func(c *config.Config) any {
		if c.LeafNodes.Port == 0 {
			return nil
		}
		return [2]any{c.LeafNodes.Host, c.LeafNodes.Port}
	}},
	{"leafnodes", applied, comparableLeafNodes},
	{"server_name", restarts, func(c *config.Config) any { return c.ServerName }},
	{"jetstream", restarts, func(c *config.Config) any { return c.JetStream.Enabled }},
	{"jetstream.store_dir", restarts, func(c *config.Config) any { return c.JetStream.StoreDir }},
	{"jetstream.max_mem", applied, func(c *config.Config) any { return c.JetStream.MaxMemory }},
	{"jetstream.max_file", applied, func(c *config.Config) any { return c.JetStream.MaxStore }},
	{"jetstream.compress_exports", applied, func(c *config.Config) any { return c.JetStream.CompressExports }},
	{"jetstream.sync_interval", restarts, func(c *config.Config) any { return c.JetStream.SyncInterval }},
	{"log_format", applied, func(c *config.Config) any { return c.Log.Format }},
	{"log_file", restarts, func(c *config.Config) any { return c.Log.File == "" }}, // only a switch between a file and standard error needs a restart
	{"hub", relinks, func(c *config.Config) any { return [2]any{c.Uplink, c.HubUnknown} }},
	{"exports", relinks, func(c *config.Config) any { return c.Exports }},
	{"live", applied, func(c *config.Config) any { return c.Link.Live }},
	{"imports", applied, func(c *config.Config) any { return c.Link.Imports }},
	{"link.account", relinks, func(c *config.Config) any { return c.Link.Account }},
	{"link.keepalive", relinks, func(c *config.Config) any { return c.Link.KeepAlive }},
	{"link.linger", relinks, func(c *config.Config) any { return c.Link.Linger }},
	{"link.carrier", relinks, func(c *config.Config) any { return c.Link.Transport }},
	{"link.proxy", relinks, func(c *config.Config) any { return c.Link.Proxy }},
	{"link.clients", relinks, func(c *config.Config) any { return c.Link.Clients }},
	{"link", applied, func(c *config.Config) any {
		l := c.Link
		l.Live, l.Imports, l.Account = nil, nil, ""
		l.Transport, l.Proxy, l.Clients, l.Linger = "", "", false, 0
		return l
	}},
	{"plan", applied, func(c *config.Config) any { return c.Plan }},
	{"edges", relistens, func(c *config.Config) any {
		if c.Edges == nil {
			return nil
		}
		e := *c.Edges
		if e.TLS != nil {
			t := *e.TLS
			t.Config = nil // do not compare the loaded certificates: Digest covers the files' contents
			e.TLS = &t
		}
		e.JWTRights, e.Staff, e.Users = false, nil, slices.Clone(e.Users)
		for i := range e.Users {
			e.Users[i].Rights = plan.Rights{}
		}
		return &e
	}},
	{"sinks", applied, func(c *config.Config) any { return c.Sinks }},
	{"deliver", applied, func(c *config.Config) any { return c.Deliver }},
	{"edges.admins and viewers", applied, func(c *config.Config) any { return c.Staff() }},
	{"edges.jwt_rights", applied, func(c *config.Config) any { return c.Edges != nil && c.Edges.JWTRights }},
	{"edges.users", applied, func(c *config.Config) any { // this entry detects only changes to the users' rights
		rights := map[string]plan.Rights{}
		if c.Edges != nil {
			for _, u := range c.Edges.Users {
				if !u.Rights.IsZero() {
					rights[u.User+u.Nkey] = u.Rights
				}
			}
		}
		return rights
	}},

	{"cluster", restarts, func(c *config.Config) any {
		if c.Cluster == nil {
			return nil
		}
		cl := *c.Cluster
		cl.TLS, cl.Routes, cl.Nodes, cl.User, cl.Password = withoutContents(cl.TLS), nil, nil, "", ""
		return cl
	}},
	{"cluster.routes", applied, func(c *config.Config) any {
		if c.Cluster == nil {
			return nil
		}
		return c.Cluster.Routes
	}},
	{"cluster.nodes", applied, func(c *config.Config) any {
		if c.Cluster == nil {
			return nil
		}
		return c.Cluster.Nodes
	}},
	{"cluster.authorization", applied, func(c *config.Config) any {
		if c.Cluster == nil {
			return nil
		}
		return [2]string{c.Cluster.User, c.Cluster.Password}
	}},
	{"gateway.authorization", applied, func(c *config.Config) any {
		if c.Gateway == nil {
			return nil
		}
		return []any{c.Gateway.User, c.Gateway.Password, ofGateways(c, func(r config.Route) string { return r.User + "\n" + r.Password })}
	}},
	{"gateway.gateways", applied, func(c *config.Config) any { return ofGateways(c, func(r config.Route) string { return r.Addr }) }},
	{"gateway", restarts, func(c *config.Config) any {
		if c.Gateway == nil {
			return nil
		}
		g := *c.Gateway
		g.TLS, g.Remotes = withoutContents(g.TLS), slices.Clone(g.Remotes)
		g.User, g.Password = "", ""
		for i := range g.Remotes {
			r := &g.Remotes[i]
			r.TLS, r.Routes = withoutContents(r.TLS), nil
		}
		return g
	}},
	{"server_tags", restarts, func(c *config.Config) any { return c.Tags }},
	{"jetstream.domain", restarts, func(c *config.Config) any { return c.JetStream.Domain }},
	{"feature_flags.js_ack_fc_v2", restarts, func(c *config.Config) any { return c.JetStream.LongAcks }},
	{"jetstream.limits", restarts, func(c *config.Config) any { return c.JetStream.Limits }},
	{"jetstream.unique_tag", restarts, func(c *config.Config) any { return c.JetStream.UniqueTag }},

	{"max_payload", applied, func(c *config.Config) any { return c.MaxPayload }},
	{"max_control_line", applied, func(c *config.Config) any { return c.MaxControlLine }},
	{"max_connect_line", applied, func(c *config.Config) any { return c.MaxConnectLine }},
	{"max_connections", applied, func(c *config.Config) any { return c.MaxConnections }},
	{"max_subscriptions", applied, func(c *config.Config) any { return c.MaxSubs }},
	{"max_sub_tokens", applied, func(c *config.Config) any { return c.MaxSubTokens }},
	{"no_header_support", applied, func(c *config.Config) any { return c.NoHeaders }},
	{"no_fast_producer_stall", applied, func(c *config.Config) any { return c.NoStall }},
	{"sender_headers", applied, func(c *config.Config) any { return c.SenderHeaders }},
	{"publish_limits", applied, func(c *config.Config) any { return c.PublishLimits }},
	{"proxy_protocol", applied, func(c *config.Config) any { return c.ProxyProtocol }},
	{"max_pending", applied, func(c *config.Config) any { return c.MaxPending }},
	{"ping_interval", applied, func(c *config.Config) any { return c.PingInterval }},
	{"ping_max", applied, func(c *config.Config) any { return c.PingMax }},
	{"write_deadline", applied, func(c *config.Config) any { return c.WriteDeadline }},
	{"mappings", applied, func(c *config.Config) any { return c.Mappings }},
	{"accounts", applied, func(c *config.Config) any { return c.Accounts }},
	{"system_account", applied, func(c *config.Config) any { return c.SystemAccount }},
	{"operator", restarts, func(c *config.Config) any {
		if c.Operator == nil {
			return nil
		}
		o := *c.Operator
		o.Preload, o.TLS = nil, nil
		return [2]any{o, c.SystemAccount}
	}},
	{"resolver_tls", restarts, func(c *config.Config) any {
		if c.Operator == nil || c.Operator.TLS == nil {
			return nil
		}
		return comparableTLS(c.Operator.TLS)
	}},
	{"resolver_preload", applied, func(c *config.Config) any {
		if c.Operator == nil {
			return nil
		}
		return c.Operator.Preload
	}},
	{"authorization", applied, func(c *config.Config) any { // includes the users of accounts
		a := c.Auth
		a.NoAuthUser = ""
		return a
	}},
	{"no_auth_user", applied, func(c *config.Config) any { return c.Auth.NoAuthUser }},
	{"tls", applied, func(c *config.Config) any {
		if c.TLS == nil {
			return c.TLS
		}
		t := *c.TLS
		t.Config = nil
		return &t
	}},
	{"allow_non_tls", applied, func(c *config.Config) any { return c.AllowNonTLS }},
	{"client_advertise", applied, func(c *config.Config) any { return c.ClientAdvertise }},
	{"lame_duck_duration", applied, func(c *config.Config) any { return c.LameDuck }},
	{"lame_duck_grace_period", applied, func(c *config.Config) any { return c.LameDuckGrace }},
	{"debug", applied, func(c *config.Config) any { return c.Log.Debug }},
	{"trace", applied, func(c *config.Config) any { return c.Log.Trace }},
	{"logtime", applied, func(c *config.Config) any { return c.Log.Time }},
	{"logtime_utc", applied, func(c *config.Config) any { return c.Log.UTC }},
	{"log_file", applied, func(c *config.Config) any { return c.Log.File }},
	{"logfile_size_limit", applied, func(c *config.Config) any { return c.Log.SizeLimit }},
	{"logfile_max_num", applied, func(c *config.Config) any { return c.Log.MaxFiles }},
	{"pid_file", applied, func(c *config.Config) any { return c.PIDFile }},
	{"ports_file_dir", applied, func(c *config.Config) any { return c.PortsDir }},
}

// otherKeys lists the further keys of a file that a setting covers. One that ends in a dot stands for
// the keys of that block.
var otherKeys = map[string][]string{
	"listen":              {"host", "port"},
	"http":                {"http_port", "https", "https_port", "http_default", "http_login", "http_base_path"},
	"websocket.listen":    {"websocket", "websocket.host", "websocket.port", "websocket.advertise"},
	"mqtt.listen":         {"mqtt", "mqtt.host", "mqtt.port"},
	"leafnodes.listen":    {"leafnodes", "leafnodes.host", "leafnodes.port"},
	"jetstream.store_dir": {"store_dir"},
	"operator": {
		"trusted_keys", "system_account", "default_sentinel", "resolver", "resolver.", "resolver_pinned_accounts",
	},
}

// changedKeys returns the keys to name for a change of the setting. written lists all keys that have
// changed in the file.
func (s setting) changedKeys(written []string) []string {
	keys := slices.DeleteFunc(slices.Clone(written), func(key string) bool {
		own := func(other string) bool {
			return key == other || strings.HasSuffix(other, ".") && strings.HasPrefix(key, other)
		}
		inner := func(o setting) bool { return len(o.key) > len(s.key) && strings.HasPrefix(key+".", o.key+".") }
		return !slices.ContainsFunc(otherKeys[s.key], own) && (!strings.HasPrefix(key+".", s.key+".") || slices.ContainsFunc(settings, inner))
	})
	if len(keys) == 0 {
		return []string{s.key}
	}
	return keys
}

// ofGateways lists one part of the URLs of each configured gateway, without repeats in a row.
func ofGateways(c *config.Config, part func(config.Route) string) (all [][]string) {
	if c.Gateway == nil {
		return nil
	}
	for _, remote := range c.Gateway.Remotes {
		var parts []string
		for _, r := range remote.Routes {
			parts = append(parts, part(r))
		}
		all = append(all, slices.Compact(parts))
	}
	return all
}

// withoutContents returns t without the data that was read from its certificate and key files. Each
// new connection between hubs rereads those files, so a renewed certificate needs no restart.
// [renewedBlocks] reports it.
func withoutContents(t *config.TLS) *config.TLS {
	if t == nil {
		return nil
	}
	names := *t
	names.Config, names.Authorities, names.Digest = nil, nil, [32]byte{}
	return &names
}

// ErrNoFile reports a reload of a program that was started without a configuration file.
var ErrNoFile = errors.New("there is no configuration file to reload; name one with -c at the start")

// Reconfigure runs change, which may read the configuration and replace it. Reloads and other
// changes wait meanwhile, so that none undoes another. Reconfigure waits until [Start] has finished,
// and returns [ErrStopping] if that has failed or the node stops.
func (n *Node) Reconfigure(change func() error) error {
	n.changing.Lock()
	defer n.changing.Unlock()
	if n.Ready() == 0 || n.leaving.Load() != nil {
		return ErrStopping
	}
	return change()
}

// SetConfigLocked replaces the configuration and applies none of it. Call it within [Node.Reconfigure].
func (n *Node) SetConfigLocked(next *config.Config) { n.conf.Store(next) }

// Reload applies next to the running node and returns the keys that changed. If a changed key needs
// a restart, the error names every such key with its position in the file. After any error, the
// node keeps its previous configuration.
func (n *Node) Reload(next *config.Config) (changed []string, err error) {
	n.changing.Lock()
	defer n.changing.Unlock()
	return n.reloadLocked(next)
}

func (n *Node) reloadLocked(next *config.Config) (changed []string, err error) {
	if n.leaving.Load() != nil {
		return nil, ErrStopping
	}
	if err := next.CheckRepeats(); err != nil {
		return nil, err
	}
	cur := n.conf.Load()
	if next.JetStream.Enabled {
		if next.JetStream.StoreDir, err = StoreDir(n.program.Program, next); err != nil {
			return nil, Exit(ExitConfig, err)
		}
	}
	n.complete(next)
	if next.HubUnknown != "" && cur.Uplink != nil { // the saved description of the joined hub is unreadable, so refuse the reload and keep the link that is working
		return nil, Exit(ExitConfig, errors.New(next.HubUnknown))
	}
	if next.PlanUnknown() && cur.Plan != nil { // the hub's plan is unreadable, so refuse the reload; without the plan, the imports in it would be deleted
		return nil, Exit(ExitConfig, errors.New("cannot read "+config.PlanFile+" in the store: restart the edge, and the hub sends the plan again"))
	}
	if err := next.Includes().CheckEmptied(cur.Includes().Filled); err != nil && cur.Uplink != nil { // the reload could delete imports, or lift a `deny`
		return nil, err
	}
	if err := next.SettleHosts(openings(next), cur); err != nil {
		return nil, err
	}
	var refused []*config.Problem
	var relinked []*linkSlot
	slots, written := map[reloading]*linkSlot{relinks: &n.uplink, relistens: &n.listener}, config.ChangedKeys(cur, next)
	for _, s := range settings {
		if reflect.DeepEqual(s.of(cur), s.of(next)) {
			continue
		}
		if s.how == restarts {
			for _, key := range s.changedKeys(written) {
				p := next.At(key)
				if slices.ContainsFunc(refused, func(o *config.Problem) bool { return key == o.Key || p.Line == 0 && strings.HasPrefix(key, o.Key+".") }) {
					continue // the key is reported already, or is not in the file and its enclosing block is reported
				}
				p.What, p.Remedy = "cannot change while the program runs", "restart it, or restore the previous value; nothing is reloaded"
				refused = append(refused, p)
			}
			continue
		}
		changed = append(changed, s.key)
		if slot := slots[s.how]; slot != nil && !slices.Contains(relinked, slot) {
			relinked = append(relinked, slot)
		}
	}
	if len(refused) > 0 {
		return nil, &config.Error{Problems: refused}
	}
	changed = append(changed, renewedBlocks(cur, next)...)
	if err := n.program.validate(next); err != nil {
		return nil, err
	}
	leafs := n.leafOptions(next)
	if err := leafnode.Check(leafs); err != nil {
		return nil, Exit(ExitConfig, err)
	}

	for _, slot := range relinked {
		if link := slot.Load(); link != nil && link.Probe != nil {
			if err := link.Probe(next); err != nil {
				return nil, err
			}
		}
	}

	// Do the steps that can fail first. Each of them is undone if a later one fails.
	if next.PortsDir != cur.PortsDir {
		if err := n.writePorts(next.PortsDir); err != nil {
			return nil, err
		}
	}
	undo := func() {
		if !samePath(next.PortsDir, cur.PortsDir) {
			n.removePorts(next.PortsDir)
		}
	}
	if n.log != nil {
		if err := n.log.set(next.Log); err != nil {
			undo()
			return nil, fileError("-l", "log_file", next.Log.File, err)
		}
	}
	both := streamLimits(cur)
	maps.Copy(both, streamLimits(next))
	n.limitStreams(both) // enable JetStream for new accounts first, because their clients and edges may publish at once
	files := undo
	undo = func() {
		files()
		if n.log != nil {
			_ = n.log.set(cur.Log) // ignore the error: the old settings worked a moment ago
		}
		n.limitStreams(streamLimits(cur))
	}
	for _, slot := range relinked {
		n.conf.Store(cur) // a failed restart goes back to it
		if err := n.relink(slot, next); err != nil {
			undo()
			return nil, err
		}
		before := undo
		undo = func() {
			before()
			if err := n.relink(slot, cur); err != nil {
				n.Log.Error("cannot restart the link with the previous configuration", "error", err)
			}
		}
	}
	opts := brokerOptions(next)
	renewCertificates(&opts, next, n.Log)
	opts.Host, opts.Port = "", 0 // a reload does not change the listener
	opts.Users, opts.Admit = n.users(next), n.admit(next)
	n.acceptWebSocketLeafs(&opts, next)
	if err := n.Broker.Reload(opts); err != nil {
		undo()
		return nil, Exit(ExitConfig, err)
	}
	if next.SystemAccount != cur.SystemAccount {
		n.startMonitor(next)
	}
	if n.Engine != nil {
		n.Engine.SetLimits(next.JetStream.MaxMemory, next.JetStream.MaxStore)
		n.Engine.SetCompressExports(next.JetStream.CompressExports)
		n.markNoRepeats()
	}
	n.limitStreams(streamLimits(next))
	n.reloadMQTT(next.MQTT)
	if err := n.preload(cur, next); err != nil {
		n.Log.Error("accounts not changed", "err", err)
	}
	n.conf.Store(next)
	n.reloads.Add(1)
	n.tls.Store(opts.TLS)
	n.needAccounts(next)
	n.reloadLeafs(leafs)
	if n.cluster != nil {
		n.cluster.Reload(next)
	}
	n.applyBridges()
	call(n.hooks.Reloaded)
	for _, link := range n.links() {
		call(link.Review)
	}
	if next.PIDFile != cur.PIDFile {
		n.writePID(next.PIDFile)
	}
	if !samePath(next.PIDFile, cur.PIDFile) {
		removePID(cur.PIDFile)
	}
	if !samePath(next.PortsDir, cur.PortsDir) {
		n.removePorts(cur.PortsDir)
	}
	if len(relinked) > 0 {
		if err := n.writePorts(next.PortsDir); err != nil {
			n.Log.Error("ports file not written", "error", err)
		}
	}
	return changed, nil
}

// limitStreams sets which configured accounts have JetStream, and their limits. It does nothing in
// operator mode.
func (n *Node) limitStreams(limits map[string]jetstream.AccountLimits) {
	if n.Engine != nil && n.operator == nil {
		n.Engine.SetAccounts(limits)
	}
}

// FullPath returns path as an absolute path. Use it for paths that are shown to users, whose
// working directory may differ from the program's.
func FullPath(path string) string {
	if path == "" {
		return ""
	}
	if full, err := filepath.Abs(path); err == nil {
		return full
	}
	return path
}

// ErrorLines splits an error's message into lines, with secrets masked.
func ErrorLines(err error) []string { return strings.Split(secret.MaskKeys(err.Error()), "\n") }
