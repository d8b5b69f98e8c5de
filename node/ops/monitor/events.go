package monitor

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/nats/broker"
)

const (
	// beatEvery is the interval at which the event with an account's connection count is published
	// again while the count does not change.
	beatEvery = 30 * time.Second
	// statsFirst is the delay from the start until the server first publishes its statistics. The
	// interval then doubles each time, up to statsEvery.
	statsFirst, statsEvery = 250 * time.Millisecond, 10 * time.Second
)

// event holds the fields that all events have.
type event struct {
	Type   string            `json:"type"`
	ID     string            `json:"id"`
	Time   time.Time         `json:"timestamp"`
	Server broker.ServerInfo `json:"server"`
}

func (m *Monitor) newEvent(typ string, at time.Time) event {
	return event{"io.nats.server.advisory.v1." + typ, rand.Text()[:22], at.UTC(), m.o.Broker.Describe()}
}

// clientInfo identifies the client in a connection event.
type clientInfo struct {
	Start   time.Time     `json:"start"`
	Host    string        `json:"host,omitempty"`
	ID      uint64        `json:"id"`
	Account string        `json:"acc"`
	User    string        `json:"user,omitempty"`
	Name    string        `json:"name,omitempty"`
	Lang    string        `json:"lang,omitempty"`
	Version string        `json:"ver,omitempty"`
	RTT     time.Duration `json:"rtt,omitempty"`
	Stop    *time.Time    `json:"stop,omitempty"`
	JWT     string        `json:"jwt,omitempty"`
	Issuer  string        `json:"issuer_key,omitempty"`
	NameTag string        `json:"name_tag"` // the account's display name
	Tags    []string      `json:"tags,omitempty"`
	Kind    string        `json:"kind"`
	Type    string        `json:"client_type,omitempty"`

	MQTTClient  string `json:"client_id,omitempty"`
	MQTTVersion string `json:"mqtt_version,omitempty"`
}

type connectEvent struct {
	event
	Client clientInfo `json:"client"`
}

type disconnectEvent struct {
	connectEvent
	Sent     broker.DataStats `json:"sent"` // the traffic that the client sent
	Received broker.DataStats `json:"received"`
	Reason   string           `json:"reason"`
}

// connsEvent reports an account's connection count.
type connsEvent struct {
	event
	broker.AccountStat
}

func (m *Monitor) connsEvent(st broker.AccountStat) *connsEvent {
	return &connsEvent{m.newEvent("account_connections", time.Now()), st}
}

// announce publishes an event in the system account on the given subjects, if any of them has a
// subscriber. It calls doc to build the event.
func (m *Monitor) announce(doc func() any, subjects ...string) { m.announceIn(m.acc, doc, subjects...) }

// announceIn is like announce, but publishes the event in the account acc.
func (m *Monitor) announceIn(acc *broker.Account, doc func() any, subjects ...string) {
	if !slices.ContainsFunc(subjects, acc.HasInterest) {
		return
	}
	text, err := json.Marshal(doc())
	if err != nil {
		m.o.Log.Error("event not sent", "subject", subjects[0], "err", err)
		return
	}
	for _, subj := range subjects {
		acc.Publish(subj, "", nil, text)
	}
}

// label returns the account's display name.
func (d *Documents) label(account string) string {
	if a, _ := d.o.Broker.Lookup(account); a != nil {
		return a.Label()
	}
	return account
}

// observe publishes the events for a client that has logged in or left.
func (m *Monitor) observe(e *broker.ConnEvent) {
	c := &e.Conn
	client := clientInfo{
		Start: c.Start.UTC(), Host: c.IP, ID: c.ID, Account: c.Account, User: c.User, Name: c.Name, Lang: c.Lang, Version: c.Version,
		NameTag: m.label(c.Account), Kind: "Client", Type: c.Type(), MQTTClient: c.MQTTClient, MQTTVersion: c.MQTTVersion,
	}
	if adm := c.Admission; adm != nil {
		client.JWT, client.Issuer, client.Tags = adm.JWT, adm.Issuer, adm.Tags
	}
	if e.Before != c.Account {
		m.countClients(e.Before)
	}
	if e.Ended.IsZero() {
		m.countClients(c.Account)
		m.announce(func() any {
			return &connectEvent{m.newEvent("client_connect", time.Now()), client}
		}, "$SYS.ACCOUNT."+c.Account+".CONNECT")
		return
	}
	stop := e.Ended.UTC()
	client.Stop, client.RTT = &stop, c.RTT
	doc := func() *disconnectEvent {
		return &disconnectEvent{
			connectEvent{m.newEvent("client_disconnect", stop), client},
			broker.DataStats{Msgs: c.InMsgs, Bytes: c.InBytes},
			broker.DataStats{Msgs: c.OutMsgs, Bytes: c.OutBytes},
			e.Reason,
		}
	}
	left := func() any { return doc() }
	if e.Refused {
		m.announce(left, "$SYS.SERVER."+m.o.Broker.ID()+".CLIENT.AUTH.ERR")
		m.announceRefusal(e, doc)
	}
	m.countClients(c.Account)
	m.announce(left, "$SYS.ACCOUNT."+c.Account+".DISCONNECT")
}

// announceRefusal publishes the event for a failed login. If an authorization service was asked,
// the event goes to the service's account with the service's reason. Otherwise it goes to the
// client's account.
func (m *Monitor) announceRefusal(e *broker.ConnEvent, doc func() *disconnectEvent) {
	name, reason := e.Conn.Account, e.Reason
	if r := e.Refusal; r != nil {
		name, reason = cmp.Or(r.Account, name), r.Reason.Error()
	}
	a, _ := m.o.Broker.Lookup(name)
	if a == nil {
		return
	}
	m.announceIn(a, func() any {
		event := doc()
		event.Client.Account, event.Reason = name, reason
		return event
	}, "$SYS.ACCOUNT.CLIENT.AUTH.ERR")
}

// countClients publishes an event with an account's connection count, and repeats it periodically
// until the count is zero. It skips the global account.
func (m *Monitor) countClients(account string) {
	a, _ := m.o.Broker.Lookup(account)
	if a == nil || account == broker.GlobalAccount {
		return
	}
	st := m.stat(a)
	m.mu.Lock()
	switch t := m.beats[account]; {
	case m.beats == nil: // the monitor is closed
		m.mu.Unlock()
		return
	case st.TotalConns == 0 && t != nil:
		t.Stop()
		delete(m.beats, account)
	case st.TotalConns > 0 && t != nil:
		t.Reset(beatEvery)
	case st.TotalConns > 0:
		m.beats[account] = time.AfterFunc(beatEvery, func() { m.countClients(account) })
	}
	m.mu.Unlock()
	// Publish on two subjects, because older tools subscribe only to the first.
	m.announce(func() any { return m.connsEvent(st) }, "$SYS.SERVER.ACCOUNT."+account+".CONNS", "$SYS.ACCOUNT."+account+".SERVER.CONNS")
}

// announceServer publishes the event that the server is shutting down or has entered lame duck
// mode.
func (m *Monitor) announceServer(what string) {
	m.announce(func() any { return m.o.Broker.Describe() }, "$SYS.SERVER."+m.o.Broker.ID()+"."+what)
}

// broadcast publishes the server's statistics periodically and on request.
func (m *Monitor) broadcast() {
	defer close(m.done)
	every := statsFirst
	t := time.NewTimer(every)
	defer t.Stop()
	for {
		select {
		case <-m.stop:
			return
		case <-m.wake:
		case <-t.C:
			every = min(2*every, statsEvery)
			t.Reset(every)
		}
		m.announce(func() any { return m.stats() }, "$SYS.SERVER."+m.o.Broker.ID()+".STATSZ")
	}
}
