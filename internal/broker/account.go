package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"petiole/internal/accounts"
	"petiole/internal/subject"
)

// Account is a subject space: its clients and handlers see each other's
// messages, and nobody else's. What belongs to an account is here, so that accounts
// need nothing of each other.
type Account struct {
	srv   *Server
	name  string
	index subject.Index[destination]
	// elsewhere stands for the account's clients at peers.
	elsewhere *ClientInfo
	own       atomic.Int64 // subscriptions in the index that no client has made
	set       atomic.Pointer[accountSettings]
	pool      sync.Pool // of *Publisher, for Publish

	// From and to clients; slow are those disconnected because they did not keep up.
	inMsgs, inBytes, outMsgs, outBytes, slow atomic.Uint64

	recent  recentReplies
	overrun overrun

	answersOnce sync.Once
	answers     *answers // to requests of other accounts

	membersMu sync.Mutex
	members   map[*client]struct{} // that have logged in
	revised   atomic.Uint64        // the server's revision in which something has changed about who may log in

	outlets atomic.Pointer[[]*passage] // that take messages from here; nil: none
	imports map[passageSpec]*passage   // guarded by the server's reload

	watchMu sync.RWMutex
	watched map[string][]*watch
}

func newAccount(s *Server, name string) *Account {
	a := &Account{srv: s, name: name, elsewhere: &ClientInfo{Account: name}, watched: make(map[string][]*watch)}
	a.set.Store(&accountSettings{})
	a.pool.New = func() any { return newPublisher(a, nil) }
	if s.interest != nil {
		a.index.Changed = a.tellInterest
	}
	return a
}

// GlobalAccount is the account of users that belong to no other.
const GlobalAccount = accounts.Global

// account returns the account of that name, which is made when it is first asked for.
func (s *Server) account(name string) *Account {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	a := s.accounts[name]
	if a == nil {
		a = newAccount(s, name)
		s.accounts[name] = a
		for _, fn := range s.onMade {
			fn(a)
		}
	}
	return a
}

// EachAccount calls fn for every account, also for those that are made later. fn may
// register handlers there.
func (s *Server) EachAccount(fn func(*Account)) {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	s.onMade = append(s.onMade, fn)
	for _, a := range s.accounts {
		fn(a)
	}
}

// allAccounts lists the accounts made so far.
func (s *Server) allAccounts() []*Account {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	return slices.Collect(maps.Values(s.accounts))
}

// join makes the client, who has just logged in, one of the account's, and reports
// whether that has room for it. It happens on the client's read loop.
func (c *client) join(a *Account) bool {
	if c.acc != a {
		c.unsubscribeAll()
	}
	c.leave()
	if !a.take(c) {
		return false
	}
	c.joined = true
	if c.acc != a {
		c.acc = a
		c.heed(c.srv.set.Load())
		c.pub.enter(a)
	}
	return true
}

// leave ends the client's membership of its account.
func (c *client) leave() {
	if c.joined {
		c.acc.membersMu.Lock()
		delete(c.acc.members, c)
		c.acc.membersMu.Unlock()
		c.acc.connsChanged()
	}
	c.joined = false
}

// take notes that the client is one of the account's, if there is room for it.
func (a *Account) take(c *client) bool {
	most := a.set.Load().MaxConn
	limited := most != 0
	if limited {
		most -= a.connsElsewhere()
	}
	a.membersMu.Lock()
	defer a.membersMu.Unlock()
	if limited && len(a.members) >= most {
		staying := 0
		for m := range a.members {
			if !m.closing.Load() {
				staying++
			}
		}
		if staying >= most {
			return false
		}
	}
	if a.members == nil {
		a.members = make(map[*client]struct{})
	}
	a.members[c] = struct{}{}
	a.connsChanged()
	return true
}

// clients lists those that have logged in.
func (a *Account) clients() []*client {
	a.membersMu.Lock()
	defer a.membersMu.Unlock()
	return slices.Collect(maps.Keys(a.members))
}

// conns returns how many clients have logged in.
func (a *Account) conns() int {
	a.membersMu.Lock()
	defer a.membersMu.Unlock()
	return len(a.members)
}

// Named returns the account of that name of the same server.
func (a *Account) Named(name string) *Account { return a.srv.account(name) }

// Name returns the account's name.
func (a *Account) Name() string { return a.name }

// bytesOf returns the octets of s, which must not be changed.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// Publish sends a message to the clients and handlers that subscribe to
// subject. reply may be empty; hdr is a raw header block or empty. All
// arguments are copied. The message is in the clients' outbound queues when
// Publish returns; they are flushed in the background. It never blocks on a
// client. With much to publish a [Publisher] is cheaper.
func (a *Account) Publish(subject, reply string, hdr, data []byte) {
	a.PublishBytes(bytesOf(subject), bytesOf(reply), hdr, data)
}

// PublishBytes is [Account.Publish] without strings.
func (a *Account) PublishBytes(subject, reply, hdr, data []byte) {
	a.publish(subject, reply, hdr, data, false)
}

// Ask is [Account.Publish] for a message that awaits an answer, and reports whether a receiver
// took it. If that is one other node, which then finds none, reply gets "no responders".
func (a *Account) Ask(subject, reply string, hdr, data []byte) (taken bool) {
	return a.publish(bytesOf(subject), bytesOf(reply), hdr, data, true)
}

func (a *Account) publish(subject, reply, hdr, data []byte, wantsStatus bool) (taken bool) {
	p := a.pool.Get().(*Publisher)
	taken = p.route(p.cache.Lookup(subject), &message{source{sole: wantsStatus}, subject, subject, reply, hdr, data})
	for _, c := range p.dirty {
		c.flushAsync()
	}
	p.endBatch()
	a.pool.Put(p)
	return taken
}

// HasInterest reports whether any subscription or handler matches the literal
// subject; for the answer to a request of another account, whether one there does.
func (a *Account) HasInterest(subject string) bool {
	if r, ok := a.srv.parseReply(bytesOf(subject)); ok {
		return a.hearsReply(r)
	}
	if to, reply, ours := a.follow(subject); ours {
		return to != nil && to.HasInterest(reply)
	}
	if a.outlets.Load() == nil {
		return a.index.Any(subject)
	}
	return a.hears(subject, viaPublish, 0)
}

// Clustered reports whether the account's clients may be at other servers as well.
func (a *Account) Clustered() bool { return a.srv.interest != nil }

// Asks reports whether requests to the subject, or some if it has wildcards, go to a service
// of another account, whoever serves them here.
func (a *Account) Asks(subj string) bool {
	outlets := a.outlets.Load()
	return outlets != nil && slices.ContainsFunc(*outlets, func(x *passage) bool {
		return x.Service && !x.closed.Load() && subject.Overlaps(x.subject, subj)
	})
}
