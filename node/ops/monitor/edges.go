package monitor

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/link"
)

// Edges gives access to the edges that are connected to a hub. The monitoring documents show edges
// as nats-server shows leaf nodes. See [link.Hub] for the methods.
type Edges interface {
	Connections() []link.Connection
	Links() int
	LinksOf(account string) int
	Err() error
}

// noEdges is the Edges of a server that accepts no edges.
type noEdges struct{}

func (noEdges) Connections() []link.Connection { return nil }
func (noEdges) Links() int                     { return 0 }
func (noEdges) LinksOf(string) int             { return 0 }
func (noEdges) Err() error                     { return nil }

func (d *Documents) edges() Edges {
	if d.o.Edges != nil {
		if e := d.o.Edges(); e != nil {
			return e
		}
	}
	return noEdges{}
}

// stat returns an account's counters, including those of the edges that are connected to it.
func (d *Documents) stat(a *broker.Account) broker.AccountStat {
	st, name := a.Stat(), a.Name()
	if name == broker.GlobalAccount {
		name = ""
	}
	st.Leafnodes = d.edges().LinksOf(name) + a.Leafnodes()
	st.TotalConns = st.Conns + st.Leafnodes
	return st
}

type leaf struct {
	ID       uint64 `json:"id"`
	Name     string `json:"name"`
	Spoke    bool   `json:"is_spoke"`
	Isolated bool   `json:"is_isolated,omitempty"`
	Account  string `json:"account"`
	IP       string `json:"ip"`
	Port     int    `json:"port"`
	RTT      string `json:"rtt,omitempty"`
	InMsgs   uint64 `json:"in_msgs"`
	OutMsgs  uint64 `json:"out_msgs"`
	InBytes  uint64 `json:"in_bytes"`
	OutBytes uint64 `json:"out_bytes"`
	Subs     int    `json:"subscriptions"`

	Subjects    []string `json:"subscriptions_list,omitempty"`
	Compression string   `json:"compression,omitempty"`
	WebSocket   bool     `json:"websocket,omitempty"`

	Dropped map[string]uint64 `json:"dropped,omitempty"` // by cause; absent if nothing was dropped
}

// leafz lists the edges and nats-servers of the given account, or else of the account in the
// options, or else of all accounts.
func (d *Documents) leafz(account string, text []byte) (any, error) {
	opts, err := options[struct {
		Account  string `json:"account"`
		Subjects bool   `json:"subscriptions"`
	}](text)
	if err != nil {
		return nil, err
	}
	account = cmp.Or(account, opts.Account)
	list := append([]leaf{}, d.natsLeafs(account, opts.Subjects)...)
	for _, c := range d.edges().Connections() {
		if of := cmp.Or(c.Account, broker.GlobalAccount); account == "" || account == of {
			host, port := hostPort(c.Addr)
			list = append(list, leaf{
				ID: c.ID, Name: c.Name, Account: of, IP: host, Port: port, RTT: c.RTT.Round(time.Microsecond).String(),
				InMsgs: c.Msgs, InBytes: c.InBytes, OutBytes: c.OutBytes,
			})
		}
	}
	slices.SortFunc(list, func(a, b leaf) int { return cmp.Compare(a.ID, b.ID) })
	return &struct {
		ID    string    `json:"server_id"`
		Now   time.Time `json:"now"`
		Num   int       `json:"leafnodes"`
		Leafs []leaf    `json:"leafs"`
	}{d.o.Broker.ID(), time.Now().UTC(), len(list), list}, nil
}

// ObserveEdge publishes an event in the system account when an edge has connected or left.
func (m *Monitor) ObserveEdge(c *link.Connection) {
	host, _ := hostPort(c.Addr)
	client := m.asLeaf(clientInfo{Start: c.Start.UTC(), Host: host, ID: c.ID, Account: c.Account, User: c.User, Name: c.Name, Version: c.Version})
	if c.Stop.IsZero() {
		m.leafConnected(client)
		return
	}
	client.Stop, client.RTT = new(c.Stop.UTC()), c.RTT
	m.leafLeft(client, broker.DataStats{Msgs: c.Msgs, Bytes: c.InBytes}, broker.DataStats{Bytes: c.OutBytes}, c.Reason)
}
