package node

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"

	"petiole/internal/base/network"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/websocket"
	"petiole/node/ops/admin"
	"petiole/node/ops/monitor"
	"petiole/sync/leafnode"
)

// This file wires the connections to nats-servers: a hub's leaf nodes, and the remotes of an edge or a single hub.

// LeafCluster makes the nodes of a cluster act as one hub for leaf nodes.
type LeafCluster interface {
	// Serve connects the cluster to this node's leaf nodes. urls returns this node's addresses.
	Serve(s *leafnode.Server, urls func() []string)
	// Claim is [leafnode.Options.Claim] for the whole cluster. limit is the account's number of leaf
	// nodes, or 0 if it has none.
	Claim(ctx context.Context, c leafnode.Info, limit int) (release func(), err error)
	// URLs returns the addresses of the other nodes.
	URLs() []string
	// Excluded returns the servers that this node has sent to another one, and that have not arrived.
	Excluded() []leafnode.Excluded
	// Split names the leaf clusters that seem to have joined both this node and another.
	Split() []string
	// Unacknowledged is [leafnode.Options.Unacknowledged] for the other nodes.
	Unacknowledged(ctx context.Context, account string) []string
}

// leafOptions translates the configuration, without the callbacks of a running node.
func leafOptions(c *config.Config, via network.Network, log *slog.Logger) leafnode.Options {
	l := &c.LeafNodes
	o := leafnode.Options{Reconnect: l.Reconnect, WriteDeadline: l.WriteDeadline, Isolate: l.Isolate, Log: log}
	if l.Port != 0 {
		o.Listener = &leafnode.Listener{
			Host: l.Host, Port: l.Port, Account: l.Account, AuthTimeout: l.AuthTimeout,
			Compression: leafnode.Compression(l.Compression), MinVersion: l.MinVersion,
		}
		for _, u := range l.Users {
			o.Listener.Users = append(o.Listener.Users, broker.User{Name: u.Name, Password: u.Password, NKey: u.Nkey, Account: u.Account})
		}
		if t := l.TLS; t != nil {
			o.Listener.TLS = renewingTLS(t, log)
			o.Listener.TLSOptions = broker.TLSOptions{
				Timeout: t.Timeout, First: t.First, Fallback: t.Fallback, MapUsers: t.Map, Pinned: t.Pinned, RateLimit: t.RateLimit,
			}
		}
	}
	for _, r := range l.Remotes {
		r.DialTimeout = cmp.Or(r.DialTimeout, l.DialTimeout, leafnode.DefaultDialTimeout)
		remote := leafnode.Remote{
			URLs: r.URLs, NoRandomize: r.NoRandomize, IgnoreDiscovered: r.IgnoreDiscovered || r.WebSocket(),
			Account: r.Account, Credentials: r.Credentials, NKeySeed: r.NkeySeed,
			DenyImports: r.DenyImports, DenyExports: r.DenyExports, Hub: r.Hub, Isolate: r.Isolate, RequestIsolation: r.RequestIsolation,
			Compression: leafnode.Compression(r.Compression), DialTimeout: r.DialTimeout, FirstInfoTimeout: r.FirstInfoTimeout,
		}
		if t := r.TLS; t != nil {
			remote.TLS, remote.TLSFirst, remote.TLSTimeout = t.Config, t.First, t.Timeout
		}
		if r.WebSocket() || r.Proxy != nil {
			remote.Dial = remoteDialer{r, via}.dial
		}
		if r.Proxy != nil {
			remote.Proxy = r.Proxy.URL.String()
		}
		o.Remotes = append(o.Remotes, remote)
	}
	return o
}

// leafOptions returns the options for this node's leaf nodes and remotes.
func (n *Node) leafOptions(c *config.Config) leafnode.Options {
	o := leafOptions(c, n.Machine().Network, n.Log)
	observe := func(c leafnode.Info, why error, ended bool) {
		if m := n.monitor.Load(); m != nil {
			m.ObserveLeaf(&c, ended, why)
		}
	}
	o.OnConnect = func(c leafnode.Info) { observe(c, nil, false) }
	o.OnDisconnect = func(c leafnode.Info, why error) { observe(c, why, true) }
	host, _ := os.Hostname() // without it, the store's path is left
	o.Identity, o.Unacknowledged = host+"\n"+c.JetStream.StoreDir, n.unacknowledged
	o.Gateways, o.ExportTargets, o.CopyTargets, o.StreamTakes = c.Gateway != nil, n.exportTargets, n.copyTargets, n.streamTakes
	if o.Listener == nil {
		return o
	}
	o.Listener.URLs, o.Names = n.leafURLs, n.Names
	if n.cluster != nil {
		o.Listener.URLs = func() []string { return slices.Concat(n.leafURLs(), n.cluster.Leafs().URLs()) }
		o.Claim = func(ctx context.Context, c leafnode.Info) (func(), error) {
			return n.cluster.Leafs().Claim(ctx, c, n.leafLimit(ctx, c.Account))
		}
	}
	return o
}

// unacknowledged implements [leafnode.Options.Unacknowledged].
func (n *Node) unacknowledged(ctx context.Context, account string) (list []string) {
	if n.Engine != nil {
		list = n.Engine.Unacknowledged(account)
	}
	if n.cluster != nil {
		list = append(list, n.cluster.Leafs().Unacknowledged(ctx, account)...)
	}
	return list
}

// exportTargets implements [leafnode.Options.ExportTargets].
func (n *Node) exportTargets(account string, subj []byte) (list []string) {
	for exports := n.Config().Exports; len(exports) > 0; exports = exports[1:] {
		x := &exports[0]
		selects := len(x.Subjects) == 0 || subject.In(x.SetAmong(n.Config().Exports), subj)
		if selects && cmp.Or(x.Account, broker.GlobalAccount) == account && (x.Stream == "" || n.streamTakes(account, x.Stream, string(subj))) {
			list = append(list, cmp.Or(x.To, x.Stream))
		}
	}
	return list
}

// copyTargets implements [leafnode.Options.CopyTargets].
func (n *Node) copyTargets(account string, subj []byte) (list []string) {
	const maxDepth = 4 // ends a cycle of sources
	for exports := n.Config().Exports; len(exports) > 0 && n.Engine != nil; exports = exports[1:] {
		x := &exports[0]
		selects := len(x.Subjects) == 0 || subject.In(x.SetAmong(n.Config().Exports), subj)
		if selects && cmp.Or(x.Account, broker.GlobalAccount) == account && n.streamCopies(account, x.Stream, subj, maxDepth) {
			list = append(list, cmp.Or(x.To, x.Stream))
		}
	}
	return list
}

// streamCopies reports whether a stream copies the messages on subj from another stream of its account.
func (n *Node) streamCopies(account, stream string, subj []byte, depth int) bool {
	s, ok := n.Engine.StreamOf(account, stream)
	if !ok || depth == 0 {
		return false
	}
	matches := func(filter string) bool { return filter == "" || subject.Matches(filter, subj) }
	return slices.ContainsFunc(s.SharedConfig().Origins(), func(src *api.StreamSource) bool {
		transformed := len(src.SubjectTransforms) == 0 || slices.ContainsFunc(src.SubjectTransforms, func(t api.SubjectTransform) bool { return matches(t.Source) })
		return src.External == nil && matches(src.FilterSubject) && transformed &&
			(n.streamTakes(account, src.Name, string(subj)) || n.streamCopies(account, src.Name, subj, depth-1))
	})
}

// streamTakes implements [leafnode.Options.StreamTakes].
func (n *Node) streamTakes(account, stream, subj string) bool {
	if n.Engine == nil {
		return false
	}
	var set subject.Set
	if n.cluster != nil {
		set.Subjects = n.cluster.Subjects(account, stream)
	} else if s, ok := n.Engine.StreamOf(account, stream); ok {
		set = s.SharedConfig().Intake()
	}
	return subject.In(set, subj)
}

// leafURLs returns the addresses at which leaf nodes reach this node.
func (n *Node) leafURLs() []string {
	if l := &n.Config().LeafNodes; !l.NoAdvertise {
		return broker.RemoteAddrs(l.Advertise, n.leafAddr.Load())
	}
	return nil
}

// leafLimit returns an account's max_leafnodes.
func (n *Node) leafLimit(ctx context.Context, account string) int {
	for _, a := range n.Config().Accounts {
		if a.Name == account {
			return a.MaxLeafs
		}
	}
	return n.EdgeLimits(ctx, displayAccount(account)).Edges
}

// startLeafs opens the port for leaf nodes, and begins to dial the remotes.
func (n *Node) startLeafs(c *config.Config) error {
	if err := n.leafs.Start(); err != nil {
		l := &c.LeafNodes
		return listenError(net.JoinHostPort(l.Host, strconv.Itoa(max(l.Port, 0))), "leafnodes { listen }", err)
	}
	if addr := n.leafs.Addr(); addr != nil {
		n.leafAddr.Store(addr)
		if n.cluster != nil {
			n.cluster.Leafs().Serve(n.leafs, n.leafURLs)
		}
	}
	return nil
}

// reloadLeafs applies options that [leafnode.Check] has accepted.
func (n *Node) reloadLeafs(o leafnode.Options) {
	if err := n.leafs.Reload(o); err != nil {
		n.Log.Error("leafnodes not reloaded", "error", err)
	}
}

// acceptWebSocketLeafs makes the WebSocket port pass leaf nodes on, if the configuration permits.
func (n *Node) acceptWebSocketLeafs(o *broker.Options, c *config.Config) {
	if c.LeafsOverWebSocket() {
		o.WebSocket.ServeLeaf = func(conn *websocket.Conn) {
			n.leafs.Serve(conn, leafnode.Via{WebSocket: true, TLS: conn.TLS()})
		}
	}
}

// comparableLeafNodes returns the leafnodes block without the loaded certificates. Their digests
// stand for them.
func comparableLeafNodes(c *config.Config) any {
	l := c.LeafNodes
	l.Host, l.TLS, l.Remotes = "", comparableTLS(l.TLS), slices.Clone(l.Remotes)
	for i := range l.Remotes {
		r := &l.Remotes[i]
		r.TLS = comparableTLS(r.TLS)
		if r.Proxy != nil {
			r.Proxy = &config.LeafProxy{URL: r.Proxy.URL, Timeout: r.Proxy.Timeout, TLS: comparableTLS(r.Proxy.TLS)}
		}
	}
	return l
}

// leafURL returns the URL under which leaf nodes on this machine reach the node, or "".
func (n *Node) leafURL() string {
	if addr := n.leafAddr.Load(); addr != nil {
		return "nats-leaf://" + broker.DialAddr(addr.String())
	}
	return ""
}

// describeLeafs returns the state of leaf nodes and remotes, or nil if none are configured.
func (n *Node) describeLeafs() *admin.LeafNodes {
	st := &admin.LeafNodes{URL: n.leafURL(), Connections: []admin.LeafConnection{}}
	for _, r := range n.leafs.Remotes() {
		remote := admin.LeafRemote{Account: displayAccount(r.Account), URL: r.URL, Connected: r.Connected, Since: r.Since}
		if r.Err != nil {
			remote.Error = r.Err.Error()
		}
		st.Remotes = append(st.Remotes, remote)
	}
	if st.URL == "" && st.Remotes == nil {
		return nil
	}
	for _, c := range n.leafs.Conns() {
		st.Connections = append(st.Connections, admin.LeafConnection{
			Name: c.Name, Account: displayAccount(c.Account), Addr: net.JoinHostPort(c.IP, strconv.Itoa(c.Port)), Version: c.Version, Domain: c.Domain,
			Since: c.Start, RTT: c.RTT, Compression: c.Compression, InMsgs: c.InMsgs, OutMsgs: c.OutMsgs, Subscriptions: c.Subscriptions,
			Dropped: c.Dropped.Total(),
		})
	}
	s := n.leafs.Stats()
	st.Total, st.InMsgs, st.OutMsgs, st.InBytes, st.OutBytes = s.Total, s.InMsgs, s.OutMsgs, s.InBytes, s.OutBytes
	st.Failures = map[string]uint64{"slow": s.Slow, "stale": s.Stale, "login": s.AuthErrors, "loop": s.Loops}
	st.Dropped, st.TooLargeFor = s.Dropped.ByCause(), n.leafs.TooLargeFor()
	st.TooManySubsWith, st.Namesakes = n.leafs.TooManySubsWith(), n.leafs.Namesakes()
	st.LostFor, st.StoresTwice, st.SharedUpload = n.leafs.LostFor(), n.leafs.StoresTwice(), n.leafs.SharedUpload()
	if n.cluster != nil {
		st.Split = n.cluster.Leafs().Split()
		for _, x := range n.cluster.Leafs().Excluded() {
			st.Excluded = append(st.Excluded, admin.ExcludedLeaf{Name: x.Name, Account: displayAccount(x.Account), Node: x.Node})
		}
	}
	return st
}

// leafVarz returns the part of VARZ about the leafnodes block.
func (n *Node) leafVarz() monitor.LeafConfig {
	var doc monitor.LeafConfig
	l := &n.Config().LeafNodes
	if addr := n.leafAddr.Load(); addr != nil {
		doc.Host, doc.Port, doc.AuthTimeout = l.Host, addr.Port, l.AuthTimeout.Seconds()
		if t := l.TLS; t != nil {
			doc.TLSRequired, doc.TLSVerify, doc.TLSTimeout = true, t.Verify, t.Timeout.Seconds()
		}
	}
	doc.WriteDeadline = l.WriteDeadline
	for _, r := range l.Remotes {
		remote := monitor.RemoteConfig{
			Account: cmp.Or(r.Account, broker.GlobalAccount), Deny: monitor.DenyRules{Exports: r.DenyExports, Imports: r.DenyImports},
		}
		for _, u := range r.URLs {
			remote.URLs = append(remote.URLs, u.Host)
		}
		doc.Remotes = append(doc.Remotes, remote)
	}
	return doc
}
