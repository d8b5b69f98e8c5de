package monitor

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/broker"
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
	st.Leafnodes = d.edges().LinksOf(name)
	st.TotalConns += st.Leafnodes
	return st
}

type leaf struct {
	ID       uint64 `json:"id"`
	Name     string `json:"name"`
	Spoke    bool   `json:"is_spoke"`
	Account  string `json:"account"`
	IP       string `json:"ip"`
	Port     int    `json:"port"`
	RTT      string `json:"rtt,omitempty"`
	InMsgs   uint64 `json:"in_msgs"`
	OutMsgs  uint64 `json:"out_msgs"`
	InBytes  uint64 `json:"in_bytes"`
	OutBytes uint64 `json:"out_bytes"`
	Subs     int    `json:"subscriptions"`
}

// leafz lists the edges of the given account, or else of the account in the options, or else all
// edges.
func (d *Documents) leafz(account string, text []byte) (any, error) {
	opts, err := options[struct {
		Account string `json:"account"`
	}](text)
	if err != nil {
		return nil, err
	}
	account = cmp.Or(account, opts.Account)
	list := []leaf{}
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
	account := cmp.Or(c.Account, broker.GlobalAccount)
	host, _ := hostPort(c.Addr)
	client := clientInfo{
		Start: c.Start.UTC(), Host: host, ID: c.ID, Account: account, User: c.User, Name: c.Name, Version: c.Version,
		NameTag: m.label(account), Kind: "Leafnode",
	}
	m.countClients(account)
	if c.Stop.IsZero() {
		m.announce(func() any { return &connectEvent{m.newEvent("client_connect", time.Now()), client} }, "$SYS.ACCOUNT."+account+".CONNECT")
		return
	}
	stop := c.Stop.UTC()
	client.Stop, client.RTT = &stop, c.RTT
	m.announce(func() any {
		return &disconnectEvent{
			connectEvent{m.newEvent("client_disconnect", stop), client},
			broker.DataStats{Msgs: c.Msgs, Bytes: c.InBytes},
			broker.DataStats{Bytes: c.OutBytes},
			c.Reason,
		}
	}, "$SYS.ACCOUNT."+account+".DISCONNECT")
}
