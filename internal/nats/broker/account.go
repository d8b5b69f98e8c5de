package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
)

// Account is a subject space. Its clients and handlers see each other's messages, and no others. It
// holds all state of the account, so accounts do not contend with each other.
type Account struct {
	srv   *Server
	name  string
	index subject.Index[destination]
	// elsewhere is the placeholder client that handlers see as the sender of requests from other
	// servers.
	elsewhere *ClientInfo
	own       atomic.Int64 // number of subscriptions in the index that do not belong to a client
	setSubs   atomic.Int64 // those of them that belong to a HandlerSet, on any server
	set       atomic.Pointer[accountSettings]
	pool      sync.Pool // idle *Publisher values, which Account.Publish reuses

	// Counters of the traffic from and to the account's clients. The field slow counts the clients
	// that were disconnected as slow consumers.
	inMsgs, inBytes, outMsgs, outBytes, slow atomic.Uint64

	recent  recentReplies
	overrun overrun

	responsesOnce sync.Once
	responses     *responseRouter // carries the responses of this account's services back to requesters in other accounts

	membersMu sync.Mutex
	members   map[*client]struct{} // the logged-in clients
	refusedAt atomic.Int64         // when MaxConn last refused a client, in Unix seconds
	revised   atomic.Uint64        // the value of Server.revisions when the account's login rules last changed

	mqttCopies   atomic.Int64 // the subscriptions that want copies of MQTT messages; see leaf_mqtt.go
	extraMembers atomic.Int64 // the sum of all weights above one; see weight.go

	outRoutes atomic.Pointer[[]*importRoute]   // the import routes that take messages out of this account; nil if none
	imports   map[importRouteSpec]*importRoute // guarded by Server.reload

	expected atomic.Pointer[subject.Filters[*Expectation]] // nil until a stream has subjects
	queue    atomic.Pointer[servedQueue]                   // see HandlerSet.ServeQueue

	watchMu sync.RWMutex
	watched map[string][]*watch

	leafnodes       atomic.Int32                    // see Leafnodes
	leafBatches     sync.Pool                       // idle *LeafBatch values, which the account's leaves share
	interestWatches atomic.Pointer[interestWatches] // nil until a Leaf watches the account's subscriptions
}

func newAccount(s *Server, name string) *Account {
	a := &Account{srv: s, name: name, elsewhere: &ClientInfo{Account: name}, watched: make(map[string][]*watch)}
	a.set.Store(&accountSettings{})
	a.pool.New = func() any { return newPublisher(a, nil) }
	a.index.Changed, a.index.Private = a.indexChanged, MadeByLink
	return a
}

// GlobalAccount is the default account.
const GlobalAccount = accounts.Global

// account returns the named account, and creates it on first use.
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

// EachAccount calls fn for every account, including accounts created later. fn may register
// handlers in the account.
func (s *Server) EachAccount(fn func(*Account)) {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	s.onMade = append(s.onMade, fn)
	for _, a := range s.accounts {
		fn(a)
	}
}

// allAccounts lists the accounts created so far.
func (s *Server) allAccounts() []*Account {
	s.accMu.Lock()
	defer s.accMu.Unlock()
	return slices.Collect(maps.Values(s.accounts))
}

// join adds the client, which has just logged in, to the account. It reports false if the account
// is full. It runs on the client's read loop.
func (c *client) join(a *Account) bool {
	if c.acc != a {
		c.unsubscribeAll()
	}
	c.leave()
	if !a.addMember(c) {
		return false
	}
	c.joined = true
	if c.acc != a {
		c.acc = a
		c.applySettings(c.srv.set.Load())
		c.pub.setAccount(a)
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

// addMember adds the client to the account. It reports false if the account is full.
func (a *Account) addMember(c *client) bool {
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
			a.refusedAt.Store(time.Now().Unix())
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

// clients lists the logged-in clients.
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

// Named returns another account of the same server, and creates it on first use.
func (a *Account) Named(name string) *Account { return a.srv.account(name) }

// Name returns the account's name.
func (a *Account) Name() string { return a.name }

// bytesOf returns the bytes of s without copying. The caller must not modify them.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// Publish sends a message to the clients and handlers that subscribe to subject. reply may be
// empty; hdr is a raw header block or empty. All arguments are copied. When Publish returns, the
// message is in the clients' outbound queues, which are flushed in the background. Publish never
// blocks on a client. For many messages a [Publisher] is cheaper.
func (a *Account) Publish(subject, reply string, hdr, data []byte) {
	a.PublishBytes(bytesOf(subject), bytesOf(reply), hdr, data)
}

// PublishBytes is [Account.Publish] with byte slices for the subjects.
func (a *Account) PublishBytes(subject, reply, hdr, data []byte) {
	a.publish(subject, reply, hdr, data, false)
}

// Ask is like [Account.Publish], for a message that expects a response. It reports whether a
// receiver took the message. If the only receiver is another node, and that node finds no
// subscriber, that node sends a "no responders" status to reply.
func (a *Account) Ask(subject, reply string, hdr, data []byte) (taken bool) {
	return a.publish(bytesOf(subject), bytesOf(reply), hdr, data, true)
}

func (a *Account) publish(subject, reply, hdr, data []byte, wantsStatus bool) (taken bool) {
	p := a.pool.Get().(*Publisher)
	taken = p.route(p.cache.Lookup(subject), &message{provenance{sole: wantsStatus}, subject, subject, reply, hdr, data})
	for _, c := range p.dirty {
		c.flushAsync()
	}
	p.endBatch()
	a.pool.Put(p)
	return taken
}

// HasInterest reports whether any subscription or handler matches the literal subject. For the
// reply subject of a request from another account, it checks the requester's account. A [HandlerSet] does
// not count.
func (a *Account) HasInterest(subject string) bool {
	if r, ok := a.srv.parseReply(bytesOf(subject)); ok {
		return a.replyHasInterest(r)
	}
	if to, reply, ours := a.resolveResponse(subject); ours {
		return to != nil && to.HasInterest(reply)
	}
	if a.outRoutes.Load() == nil && a.setSubs.Load() == 0 {
		return a.index.Any(subject)
	}
	return a.hasReceiver(subject, viaPublish, 0)
}

// Clustered reports whether the account may also have clients on other servers.
func (a *Account) Clustered() bool { return a.srv.interest != nil }

// Asks reports whether subj, which may have wildcards, overlaps a service that the account imports.
// Local subscribers do not affect the result.
func (a *Account) Asks(subj string) bool {
	outlets := a.outRoutes.Load()
	return outlets != nil && slices.ContainsFunc(*outlets, func(x *importRoute) bool {
		return x.Service && !x.closed.Load() && subject.Overlaps(x.subject, subj)
	})
}
