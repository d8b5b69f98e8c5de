// Package monitor builds nats-server's monitoring documents about a server, its accounts and its
// clients, so that NATS tools work. It serves them to the users of the system account, and
// publishes events there. Fields that do not apply to this server are omitted.
package monitor

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"petiole/internal/nats/broker"
)

// Options configure a [Monitor].
type Options struct {
	ServerParts
	Account string // the system account
	// Reload reloads the configuration file. It is nil if there is none.
	Reload func() error
	Log    *slog.Logger
}

// Monitor serves the system account until it is closed.
type Monitor struct {
	*Documents
	o    Options
	acc  *broker.Account
	subs []*broker.Subscription

	stop chan struct{}
	done chan struct{} // closed when the goroutine that sends statistics has ended
	wake chan struct{} // makes the goroutine that sends statistics send them now

	claims chan *claimsRequest // requests about account JWTs that are waiting for serveClaims

	mu    sync.Mutex
	beats map[string]*time.Timer // for each account, the timer that publishes its connection count again
}

// Start starts serving requests and publishing events. It fails if the system account does not
// exist.
func Start(o Options) (*Monitor, error) {
	acc, _ := o.Broker.Lookup(o.Account)
	if acc == nil {
		return nil, fmt.Errorf("system account %q: there is no such account", o.Account)
	}
	m := &Monitor{
		Documents: NewDocuments(o.ServerParts), o: o, acc: acc, stop: make(chan struct{}), done: make(chan struct{}), wake: make(chan struct{}, 1),
		beats: make(map[string]*time.Timer), claims: make(chan *claimsRequest, claimsQueue),
	}
	if err := m.handle(); err != nil {
		m.unhandle()
		return nil, err
	}
	o.Broker.Observe(m.observe)
	go m.broadcast()
	if o.Claims != nil {
		go m.serveClaims()
	}
	return m, nil
}

// Shutdown closes the monitor and announces the server's shutdown. The disconnects that follow
// cause no events.
func (m *Monitor) Shutdown() {
	m.Close()
	m.announceServer("SHUTDOWN")
}

// Close stops serving requests and publishing events.
func (m *Monitor) Close() {
	m.o.Broker.Observe(nil)
	close(m.stop)
	<-m.done
	m.mu.Lock()
	for _, t := range m.beats {
		t.Stop()
	}
	m.beats = nil
	m.mu.Unlock()
	m.unhandle()
}

// LameDuck announces that the server accepts no more clients.
func (m *Monitor) LameDuck() { m.announceServer("LAMEDUCK") }

// handle registers the request handlers.
func (m *Monitor) handle() error {
	id := m.o.Broker.ID()
	on := func(subj string, h broker.Handler) error {
		sub, err := m.acc.Handle(subj, broker.Requests(h))
		if err == nil {
			m.subs = append(m.subs, sub)
		}
		return err
	}
	handlers := map[string]broker.Handler{
		"$SYS.REQ.SERVER.PING":              m.statsz,
		"$SYS.REQ.SERVER." + id + ".KICK":   m.kick,
		"$SYS.REQ.SERVER." + id + ".LDM":    m.lameDuckClient,
		"$SYS.REQ.SERVER." + id + ".RELOAD": m.reload,
		"$SYS.REQ.ACCOUNT.*.CONNS":          m.connsRequest,
	}
	if m.o.Engine != nil {
		handlers[purgeSubject] = m.purge
	}
	for _, who := range []string{"PING", id} {
		prefix := "$SYS.REQ.SERVER." + who + "."
		handlers[prefix+"IDZ"], handlers[prefix+"STATSZ"] = m.idz, m.statsz
		for name, answer := range serverRequests {
			handlers[prefix+name] = func(msg *broker.Msg) {
				m.answer(msg, func() (any, error) {
					if name == "JSZ" && broker.CrossedGateway(msg.Reply) {
						return m.foreignJsz(msg.Data)
					}
					return answer(m.Documents, msg.Data)
				})
			}
		}
	}
	for name, answer := range accountRequests {
		handlers["$SYS.REQ.ACCOUNT.*."+name] = func(msg *broker.Msg) {
			account := strings.Split(string(msg.Subject), ".")[3]
			m.answer(msg, func() (any, error) { return answer(m.Documents, account, msg.Data) })
		}
	}
	if m.o.Claims != nil {
		for subj, serve := range m.o.Claims.requests() {
			handlers[subj] = m.enqueue(serve)
		}
	}
	for subj, h := range handlers {
		if err := on(subj, h); err != nil {
			return err
		}
	}
	return nil
}

func (m *Monitor) unhandle() {
	for _, sub := range m.subs {
		sub.Close()
	}
}
