// Package monitor makes nats-server's documents about a server, its accounts and its clients,
// so that its tools work. The users of the system account get them as answers to their
// requests, with events of what happens there. What has no meaning here is left out.
package monitor

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"petiole/internal/broker"
)

// Options say what is watched, and for whom.
type Options struct {
	Source
	Account string // the system account
	// Reload reads the configuration anew; nil if there is none to read.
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
	wake chan struct{} // has it send them now

	claims chan *claimsRequest // to be served one by one

	mu    sync.Mutex
	beats map[string]*time.Timer // of accounts with clients: when their number is told again
}

// Start begins to answer and to tell. The error says that there is no such account.
func Start(o Options) (*Monitor, error) {
	acc, _ := o.Broker.Lookup(o.Account)
	if acc == nil {
		return nil, fmt.Errorf("system account %q: there is no such account", o.Account)
	}
	m := &Monitor{
		Documents: NewDocuments(o.Source), o: o, acc: acc, stop: make(chan struct{}), done: make(chan struct{}), wake: make(chan struct{}, 1),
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

// Shutdown tells that the server shuts down, and ends the service. Nothing is told of the
// clients that leave because of that.
func (m *Monitor) Shutdown() {
	m.Close()
	m.announceServer("SHUTDOWN")
}

// Close ends the service.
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

// LameDuck tells that the server takes no more clients.
func (m *Monitor) LameDuck() { m.announceServer("LAMEDUCK") }

// handle registers the answers.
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
		"$SYS.REQ.SERVER." + id + ".LDM":    m.sendAway,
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
			handlers[subj] = m.later(serve)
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
