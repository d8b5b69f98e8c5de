package hub

import (
	"cmp"
	"slices"
	"sync/atomic"

	"petiole/hub/sink"
	"petiole/internal/access/accounts"
	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// sinkStreams names the streams that have a sink, or have had one: it may come back.
type sinkStreams struct {
	config    *config.Config // a reload replaces it
	byAccount map[string][]string
}

func findSinkStreams(cfg *config.Config) *sinkStreams {
	s := &sinkStreams{cfg, map[string][]string{}}
	add := func(account, stream string) {
		account = cmp.Or(account, accounts.Global)
		s.byAccount[account] = append(s.byAccount[account], stream)
	}
	for _, c := range cfg.Sinks {
		add(c.Account, c.Stream)
	}
	for _, m := range sink.Memos(cfg.JetStream.StoreDir) {
		add(m.Account, m.Stream)
	}
	return s
}

// feedsSink returns the function that reports whether a stream's messages reach a sink of n, directly
// or through mirrors and sources in its account. That function reads the memos once after each reload.
func feedsSink(n *app.Node) func(*jetstream.Stream) bool {
	var cache atomic.Pointer[sinkStreams]
	return func(st *jetstream.Stream) bool {
		known := cache.Load()
		if cfg := n.Config(); known == nil || known.config != cfg {
			known = findSinkStreams(cfg)
			cache.Store(known)
		}
		direct := known.byAccount[st.Account()]
		names := slices.Clip(direct)
		for i := 0; i < len(names); i++ {
			cfg := streamConfig(n, st.Account(), names[i])
			if cfg == nil || i < len(direct) && sink.CheckStream(cfg) != nil {
				continue
			}
			if names[i] == st.Name() {
				return cfg.Bucket() == ""
			}
			for _, src := range append(slices.Clip(cfg.Sources), cfg.Mirror) {
				if src != nil && src.External == nil && !slices.Contains(names[len(direct):], src.Name) {
					names = append(names, src.Name)
				}
			}
		}
		return false
	}
}

// streamConfig returns the configuration of a stream on any node, or nil.
func streamConfig(n *app.Node, account, name string) *api.StreamConfig {
	if st, ok := n.Engine.StreamOf(account, name); ok {
		return st.SharedConfig()
	}
	if member := clusterNode(n); member != nil {
		if st := member.Cluster.State().Stream(account, name); st != nil {
			return &st.Config
		}
	}
	return nil
}
