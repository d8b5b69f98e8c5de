package monitor

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/ram"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
)

// JetStreamConfig is the engine's configuration as the documents show it.
type JetStreamConfig struct {
	MaxMemory int64         `json:"max_memory"`
	MaxStore  int64         `json:"max_storage"`
	StoreDir  string        `json:"store_dir,omitempty"`
	Domain    string        `json:"domain,omitempty"`
	Sync      time.Duration `json:"sync_interval,omitempty"`
	Always    bool          `json:"sync_always,omitempty"` // messages are synced before they are acknowledged
	Strict    bool          `json:"strict,omitempty"`      // API requests with unknown JSON fields are refused
}

// jetStreamStats holds the resource usage of one account or of all.
type jetStreamStats struct {
	Memory         uint64   `json:"memory"`
	Store          uint64   `json:"storage"`
	ReservedMemory uint64   `json:"reserved_memory"`
	ReservedStore  uint64   `json:"reserved_storage"`
	Accounts       int      `json:"accounts"`
	Assets         int      `json:"ha_assets"`
	API            apiStats `json:"api"`
}

type apiStats struct {
	Level    int    `json:"level"`
	Total    uint64 `json:"total"`
	Errors   uint64 `json:"errors"`
	Inflight uint64 `json:"inflight,omitempty"`
}

func statsOf(u *api.AccountInfo) jetStreamStats {
	return jetStreamStats{
		Memory: u.Memory, Store: u.Store, ReservedMemory: u.ReservedMemory, ReservedStore: u.ReservedStore,
		API: apiStats{Total: u.API.Total, Errors: u.API.Errors, Inflight: u.API.Inflight},
	}
}

// jetStreamVarz is the JetStream section of VARZ and STATSZ.
type jetStreamVarz struct {
	Config *JetStreamConfig     `json:"config,omitempty"`
	Stats  *jetStreamStats      `json:"stats,omitempty"`
	Meta   *api.MetaClusterInfo `json:"meta,omitempty"`
}

func (d *Documents) jetStreamVarz(full bool) *jetStreamVarz {
	if d.o.Engine == nil {
		return nil
	}
	cfg, st := d.jetStreamConfig(), d.jetStreamStats()
	if !full {
		cfg.StoreDir = ""
	}
	return &jetStreamVarz{&cfg, &st, d.o.Cluster.Meta()}
}

// jetStreamConfig returns the engine's configuration. Where no storage limit is configured, it
// shows the machine's capacity instead.
func (d *Documents) jetStreamConfig() JetStreamConfig {
	cfg := d.o.JetStream()
	if cfg.MaxStore <= 0 {
		cfg.MaxStore = max(d.o.Engine.Space().Free, 0) + int64(d.jetStreamStats().Store)
	}
	if cfg.MaxMemory <= 0 {
		cfg.MaxMemory = ram.Total()
	}
	return cfg
}

func (d *Documents) jetStreamStats() jetStreamStats {
	st := statsOf(d.o.Engine.Total())
	st.Accounts, st.API.Level = len(d.o.Engine.Accounts()), jetstream.APILevel
	st.Assets = len(d.o.Engine.AllReplicated())
	return st
}

// jszOptions select the details of JSZ.
type jszOptions struct {
	Account   string `json:"account"`
	Accounts  bool   `json:"accounts"`
	Streams   bool   `json:"streams"`
	Consumers bool   `json:"consumer"`
	Config    bool   `json:"config"`
	Offset    int    `json:"offset"`
	Limit     int    `json:"limit"`
	Raft      bool   `json:"raft"`

	LeaderOnly       bool `json:"leader_only"`        // only the meta leader answers
	StreamLeaderOnly bool `json:"stream_leader_only"` // only streams that this server leads are described
}

type jsz struct {
	jetStreamStats
	ID              string               `json:"server_id"`
	Now             time.Time            `json:"now"`
	Disabled        bool                 `json:"disabled,omitempty"`
	Config          JetStreamConfig      `json:"config"`
	Streams         int                  `json:"streams"`
	StreamsLeader   int                  `json:"streams_leader,omitempty"`
	Consumers       int                  `json:"consumers"`
	ConsumersLeader int                  `json:"consumers_leader,omitempty"`
	Messages        uint64               `json:"messages"`
	Bytes           uint64               `json:"bytes"`
	Meta            *api.MetaClusterInfo `json:"meta_cluster,omitempty"`
	Details         []*accountDetail     `json:"account_details,omitempty"`
	Total           int                  `json:"total"`
}

// accountDetail describes an account's streams.
type accountDetail struct {
	Name string `json:"name"`
	ID   string `json:"id"`
	jetStreamStats
	Streams []streamDetail `json:"stream_detail,omitempty"`
}

type streamDetail struct {
	Name      string                  `json:"name"`
	Created   time.Time               `json:"created"`
	Cluster   *api.ClusterInfo        `json:"cluster"`
	Config    *api.StreamConfig       `json:"config,omitempty"`
	State     api.StreamState         `json:"state"`
	Consumers []consumerDetail        `json:"consumer_detail,omitempty"`
	Mirror    *api.StreamSourceInfo   `json:"mirror,omitempty"`
	Sources   []*api.StreamSourceInfo `json:"sources,omitempty"`
}

// consumerDetail describes a consumer. Config is set only on request.
type consumerDetail struct {
	*api.ConsumerInfo
	Config *api.ConsumerConfig `json:"config,omitempty"`
}

var errNotLeader = fmt.Errorf("%w: not leader", errSilent)

// defaultAccounts is the default limit of accounts in JSZ.
const defaultAccounts = 1024

// jsz returns JetStream's totals and, on request, the streams of accounts.
func (d *Documents) jsz(text []byte) (*jsz, error) {
	opts, err := options[jszOptions](text)
	if err != nil {
		return nil, err
	}
	doc := &jsz{ID: d.o.Broker.ID(), Now: time.Now().UTC()}
	e := d.o.Engine
	if e != nil {
		doc.Meta = d.o.Cluster.Meta()
	}
	if opts.LeaderOnly && (e == nil || doc.Meta != nil && doc.Meta.Leader != d.o.Broker.Name()) {
		return nil, errNotLeader
	}
	if e == nil {
		doc.Disabled = true
		return doc, nil
	}
	doc.jetStreamStats, doc.Config = d.jetStreamStats(), d.jetStreamConfig()
	names := e.Accounts()
	doc.Total = len(names)
	for _, s := range e.Streams() {
		st := s.DurableState()
		doc.Streams++
		doc.Consumers += s.NumConsumers()
		doc.Messages += st.Msgs
		doc.Bytes += st.Bytes
		if opts.Raft && s.Leading() {
			doc.StreamsLeader++
			doc.ConsumersLeader += s.NumConsumers()
		}
	}
	opts.Streams = opts.Streams || opts.Consumers
	switch {
	case slices.Contains(names, opts.Account):
		names = []string{opts.Account}
	case opts.Accounts || opts.Streams && opts.Account == "":
		if opts.Limit <= 0 {
			opts.Limit = defaultAccounts
		}
		names = names[min(max(opts.Offset, 0), len(names)):]
		names = names[:min(opts.Limit, len(names))]
	default:
		names = nil
	}
	for _, name := range names {
		doc.Details = append(doc.Details, d.accountDetail(name, &opts))
	}
	return doc, nil
}

// accountJsz describes the streams of one account.
func (d *Documents) accountJsz(account string, text []byte) (any, error) {
	opts, err := options[jszOptions](text)
	switch a, _ := d.o.Broker.Lookup(account); {
	case err != nil:
		return nil, err
	case d.o.Engine == nil:
		return nil, errors.New("jetstream not enabled")
	case a == nil:
		return nil, fmt.Errorf("account %q not found", account)
	case !d.o.Engine.Serves(account):
		return nil, fmt.Errorf("account %q not jetstream enabled", account)
	}
	return d.accountDetail(account, &opts), nil
}

func (d *Documents) accountDetail(account string, opts *jszOptions) *accountDetail {
	doc := &accountDetail{Name: account, ID: account}
	if u := d.o.Engine.Usage(account); u != nil {
		doc.jetStreamStats = statsOf(u)
	}
	if !opts.Streams {
		return doc
	}
	for _, s := range d.o.Engine.StreamsOf(account) {
		if opts.StreamLeaderOnly && !s.Leading() {
			continue
		}
		info := s.Info()
		detail := streamDetail{Name: s.Name(), Created: info.Created, Cluster: d.streamCluster(account, s.Name()), State: info.State}
		detail.Mirror, detail.Sources = info.Mirror, info.Sources
		if opts.Config {
			detail.Config = &info.Config
		}
		if opts.Consumers {
			for _, c := range s.ConsumerInfos() {
				c.Cluster = d.o.Cluster.Stream(account, s.Name())
				about := consumerDetail{ConsumerInfo: c}
				if opts.Config {
					about.Config = c.Config
				}
				detail.Consumers = append(detail.Consumers, about)
			}
		}
		doc.Streams = append(doc.Streams, detail)
	}
	return doc
}
