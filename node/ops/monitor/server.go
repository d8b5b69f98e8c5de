package monitor

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"math"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"time"

	"petiole/internal/nats/broker"
)

// varz is the VARZ document: the server's configuration and counters.
type varz struct {
	ID            string         `json:"server_id"`
	Name          string         `json:"server_name"`
	Version       string         `json:"version"`
	Proto         int            `json:"proto"`
	GitCommit     string         `json:"git_commit,omitempty"`
	Go            string         `json:"go"`
	Host          string         `json:"host"`
	Port          int            `json:"port"`
	Auth          bool           `json:"auth_required,omitempty"`
	TLS           bool           `json:"tls_required,omitempty"`
	TLSVerify     bool           `json:"tls_verify,omitempty"`
	ConnectURLs   []string       `json:"connect_urls,omitempty"`
	WebSocketURLs []string       `json:"ws_connect_urls,omitempty"`
	WebSocket     *webSocketVarz `json:"websocket,omitempty"`
	MQTT          *mqttVarz      `json:"mqtt,omitempty"`
	Cluster       clusterVarz    `json:"cluster,omitzero"`
	Gateway       gatewayVarz    `json:"gateway,omitzero"`
	Leaf          LeafConfig     `json:"leaf,omitzero"`
	Tags          []string       `json:"tags,omitempty"`
	MaxConn       int            `json:"max_connections"`
	MaxSubs       int            `json:"max_subscriptions,omitempty"`
	PingInterval  time.Duration  `json:"ping_interval"`
	MaxPingsOut   int            `json:"ping_max"`
	HTTPHost      string         `json:"http_host"`
	HTTPPort      int            `json:"http_port"`
	HTTPBasePath  string         `json:"http_base_path"`
	HTTPSPort     int            `json:"https_port"`
	AuthTimeout   float64        `json:"auth_timeout"` // in seconds, like TLSTimeout
	MaxLine       int            `json:"max_control_line"`
	MaxPayload    int            `json:"max_payload"`
	MaxPending    int64          `json:"max_pending"`
	JetStream     *jetStreamVarz `json:"jetstream,omitempty"`
	TLSTimeout    float64        `json:"tls_timeout"`
	WriteDeadline time.Duration  `json:"write_deadline"`
	Start         time.Time      `json:"start"`
	Now           time.Time      `json:"now"`
	Uptime        string         `json:"uptime"`
	load
	Connections int    `json:"connections"`
	Total       uint64 `json:"total_connections"`
	links
	InMsgs        uint64            `json:"in_msgs"`
	InBytes       uint64            `json:"in_bytes"`
	InClient      uint64            `json:"in_client_msgs"`
	InClientB     uint64            `json:"in_client_bytes"`
	OutMsgs       uint64            `json:"out_msgs"`
	OutBytes      uint64            `json:"out_bytes"`
	OutClient     uint64            `json:"out_client_msgs"`
	OutClientB    uint64            `json:"out_client_bytes"`
	Slow          uint64            `json:"slow_consumers"`
	Stale         uint64            `json:"stale_connections"`
	Stalled       uint64            `json:"stalled_clients"`
	Subscriptions int               `json:"subscriptions"`
	HTTPRequests  map[string]uint64 `json:"http_req_stats"` // by endpoint
	Loaded        time.Time         `json:"config_load_time"`
	SystemAccount string            `json:"system_account,omitempty"`
	SlowStats     clientsOnly       `json:"slow_consumer_stats"`
	StaleStats    clientsOnly       `json:"stale_connection_stats"`
}

// links counts the connections to other servers.
type links struct {
	Routes    int `json:"routes"`
	Remotes   int `json:"remotes"`
	Leafnodes int `json:"leafnodes"`
}

// load is the resource usage of the process.
type load struct {
	Mem      int64   `json:"mem"`
	Cores    int     `json:"cores"`
	MaxProcs int     `json:"gomaxprocs"`
	MemLimit int64   `json:"gomemlimit,omitempty"`
	CPU      float64 `json:"cpu"` // percent of one core
}

// clientsOnly is a counter that nats-server breaks down by kind of connection. Petiole reports only
// the number for clients.
type clientsOnly struct {
	Clients uint64 `json:"clients"`
}

func (d *Documents) load() load {
	l := load{Cores: runtime.NumCPU(), MaxProcs: runtime.GOMAXPROCS(-1)}
	l.Mem, l.CPU = d.usage.sample()
	if limit := debug.SetMemoryLimit(-1); limit < math.MaxInt64 {
		l.MemLimit = limit
	}
	return l
}

func (d *Documents) varz([]byte) (any, error) {
	s, st, set, now := d.o.Broker, d.o.Broker.Stats(), d.o.Broker.Settings(), time.Now().UTC()
	port, http := set.Port, d.http()
	if a, ok := s.Addr().(*net.TCPAddr); ok {
		port = a.Port // use the actual port, which the system may have chosen
	}
	doc := &varz{
		ID: s.ID(), Name: s.Name(), Version: set.Version, Proto: 1, GitCommit: set.GitCommit, Go: runtime.Version(),
		Host: set.Host, Port: port, Auth: set.AuthRequired, TLS: set.TLS != nil && !set.TLSOptions.Optional, TLSVerify: set.TLS != nil && set.TLS.ClientAuth >= tls.RequireAnyClientCert, ConnectURLs: s.ConnectURLs(),
		HTTPHost: http.Host, HTTPPort: http.Port, HTTPBasePath: http.BasePath, HTTPSPort: http.SecurePort, HTTPRequests: http.Requests,
		MaxConn: set.MaxConn, MaxSubs: set.MaxSubs, PingInterval: set.PingInterval, MaxPingsOut: set.MaxPingsOut,
		AuthTimeout: set.AuthTimeout.Seconds(), MaxLine: set.MaxControlLine, MaxPayload: set.MaxPayload, MaxPending: set.MaxPending,
		JetStream: d.jetStreamVarz(true), TLSTimeout: set.TLSOptions.Timeout.Seconds(), WriteDeadline: set.WriteDeadline,
		Start: st.Start.UTC(), Now: now, Uptime: broker.FormatUptime(now.Sub(st.Start)), load: d.load(),
		Connections: st.Connections, Total: st.TotalConns, InMsgs: st.InMsgs, InBytes: st.InBytes, InClient: st.InMsgs, InClientB: st.InBytes,
		OutMsgs: st.OutMsgs, OutBytes: st.OutBytes, OutClient: st.OutMsgs, OutClientB: st.OutBytes,
		Slow: st.SlowConsumers, Stale: st.StaleConns, Stalled: st.Stalls, Subscriptions: st.Subscriptions, Loaded: set.Loaded.UTC(),
		SystemAccount: d.system(), SlowStats: clientsOnly{st.SlowConsumers}, StaleStats: clientsOnly{st.StaleConns},
		Gateway: gatewayListener(d.o.Cluster.Gateways()), Tags: set.Tags,
	}
	doc.addCluster(d.o.Cluster.Routes())
	doc.Leafnodes = d.edges().Links()
	d.addLeafs(doc)
	d.addPorts(doc, &set)
	return doc, nil
}

// statsz holds the statistics that are broadcast periodically and sent in response to a ping.
type statsz struct {
	Start time.Time `json:"start"`
	load
	Connections    int              `json:"connections"`
	Total          uint64           `json:"total_connections"`
	ActiveAccounts int              `json:"active_accounts"`
	Subscriptions  int              `json:"subscriptions"`
	Sent           broker.DataStats `json:"sent"`
	SentClients    broker.DataStats `json:"sent_to_clients"`
	Received       broker.DataStats `json:"received"`
	FromClients    broker.DataStats `json:"received_from_clients"`
	Slow           uint64           `json:"slow_consumers"`
	SlowStats      *clientsOnly     `json:"slow_consumer_stats,omitempty"`
	Stale          uint64           `json:"stale_connections,omitempty"`
	StaleStats     *clientsOnly     `json:"stale_connection_stats,omitempty"`
	Stalled        uint64           `json:"stalled_clients,omitempty"`
	Routes         []routeStats     `json:"routes,omitempty"`
	Gateways       []gatewayStats   `json:"gateways,omitempty"`
	Servers        int              `json:"active_servers"`
	JetStream      *jetStreamVarz   `json:"jetstream,omitempty"`
}

// serverStats is the STATSZ document.
type serverStats struct {
	Server broker.ServerInfo `json:"server"`
	Stats  statsz            `json:"statsz"`
}

func (d *Documents) stats() *serverStats {
	s, st := d.o.Broker, d.o.Broker.Stats()
	out, in := broker.DataStats{Msgs: st.OutMsgs, Bytes: st.OutBytes}, broker.DataStats{Msgs: st.InMsgs, Bytes: st.InBytes}
	doc := statsz{
		Start: st.Start.UTC(), load: d.load(), Connections: st.Connections, Total: st.TotalConns, Subscriptions: st.Subscriptions,
		Sent: out, SentClients: out, Received: in, FromClients: in, Slow: st.SlowConsumers, Stale: st.StaleConns, Stalled: st.Stalls,
		Servers: 1, JetStream: d.jetStreamVarz(false),
	}
	if st.SlowConsumers > 0 {
		doc.SlowStats = &clientsOnly{st.SlowConsumers}
	}
	if st.StaleConns > 0 {
		doc.StaleStats = &clientsOnly{st.StaleConns}
	}
	doc.addCluster(d.o.Cluster.Routes())
	doc.addGateways(d.o.Cluster.Gateways())
	for _, name := range s.Accounts() {
		if a, _ := s.Lookup(name); a != nil && a.Stat().Conns > 0 {
			doc.ActiveAccounts++
		}
	}
	return &serverStats{s.Describe(), doc}
}

// statsz responds to $SYS.REQ.SERVER.PING and to STATSZ with the server's statistics. A request
// without a reply subject makes the server publish them as an event instead.
func (m *Monitor) statsz(msg *broker.Msg) {
	f, err := options[filter](msg.Data)
	switch {
	case err != nil:
		m.respond(msg, &response{Server: m.o.Broker.Describe(), Error: &apiError{http.StatusBadRequest, err.Error()}})
	case !f.matches(m.o.Broker):
	case len(msg.Reply) == 0:
		select {
		case m.wake <- struct{}{}:
		default: // a broadcast is already pending
		}
	default:
		text, err := json.Marshal(m.stats())
		if err == nil { // encoding cannot fail: the struct has only plain fields
			msg.Respond(nil, text)
		}
	}
}

func (m *Monitor) idz(msg *broker.Msg) {
	s := m.o.Broker.Describe()
	text, err := json.Marshal(struct {
		Name string `json:"name"`
		Host string `json:"host"`
		ID   string `json:"id"`
	}{s.Name, s.Host, s.ID})
	if err == nil {
		msg.Respond(nil, text)
	}
}

// connection calls the function do with the client ID that the request names. A request without an
// ID gets no response, as in nats-server.
func (m *Monitor) connection(msg *broker.Msg, do func(id uint64) error) {
	req, err := options[struct {
		ID uint64 `json:"cid"`
	}](msg.Data)
	if err != nil || len(msg.Data) == 0 {
		m.o.Log.Warn("request not served: it names no client; send {\"cid\": NUMBER}", "subject", string(msg.Subject), "err", err)
		return
	}
	m.answer(msg, func() (any, error) { return nil, do(req.ID) })
}

func (m *Monitor) kick(msg *broker.Msg)           { m.connection(msg, m.kickAny) }
func (m *Monitor) lameDuckClient(msg *broker.Msg) { m.connection(msg, m.o.Broker.LameDuckClient) }

// reload reloads the configuration. It does so on a separate goroutine and not on the requester's
// read loop, because the reload may disconnect the requester.
func (m *Monitor) reload(msg *broker.Msg) {
	if len(msg.Reply) == 0 {
		return
	}
	f, err := options[filter](msg.Data)
	if err == nil && !f.matches(m.o.Broker) {
		return
	}
	reply := bytes.Clone(msg.Reply)
	go func() {
		var res response
		switch {
		case err != nil:
			res.Error = &apiError{http.StatusBadRequest, err.Error()}
		case m.o.Reload == nil:
			res.Error = &apiError{http.StatusInternalServerError, "there is no configuration file to reload"}
		default:
			if err := m.o.Reload(); err != nil {
				res.Error = &apiError{http.StatusInternalServerError, err.Error()}
			}
		}
		res.Server = m.o.Broker.Describe()
		if text, err := json.Marshal(&res); err == nil {
			m.acc.PublishBytes(reply, nil, nil, text)
		}
	}()
}
