package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet/logins"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/broker/known"
	"petiole/storage"
	"petiole/storage/metadb"
)

// The place of the known clients in the meta database.
const clientsBucket, knownClientsKey = "clients", "known"

// saveClientsEvery is the least time between two writes of the known clients.
const saveClientsEvery = time.Minute

// clientKeeper keeps the known clients across restarts, because a restart may be what locks them out.
type clientKeeper struct {
	table *known.Table
	meta  *metadb.DB
	log   *slog.Logger

	saving sync.Mutex
	saved  []known.Record

	stop    context.CancelFunc
	running sync.WaitGroup
}

func openClientKeeper(meta *metadb.DB, log *slog.Logger) *clientKeeper {
	k := &clientKeeper{meta: meta, log: log}
	doc, err := meta.Get(clientsBucket, knownClientsKey)
	if err == nil {
		err = json.Unmarshal(doc, &k.saved)
	}
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		log.Warn("the list of known clients cannot be read, and starts empty", "err", err)
		k.saved = nil
	}
	k.table = known.New(k.saved)
	return k
}

// start expires and saves the clients until close is called.
func (k *clientKeeper) start(expire func(now time.Time)) {
	ctx, stop := context.WithCancel(context.Background())
	k.stop = stop
	k.running.Go(func() {
		for retry.Sleep(ctx, saveClientsEvery) {
			expire(time.Now())
			k.save()
		}
	})
}

func (k *clientKeeper) close() {
	k.stop()
	k.running.Wait()
	k.save()
}

func (k *clientKeeper) save() {
	k.saving.Lock()
	defer k.saving.Unlock()
	records := k.table.Records(time.Now())
	if slices.Equal(records, k.saved) {
		return
	}
	doc, _ := json.Marshal(records) // cannot fail: the times are the present, or come from JSON
	if err := k.meta.Put(clientsBucket, metadb.KV{Key: knownClientsKey, Value: doc}); err != nil {
		k.log.Debug("the list of known clients is not saved yet", "err", err) // a full disk has its own alarm
		return
	}
	k.saved = records
}

// knownClients implements [broker.Options.Known]. Only edges and sites remember their clients. Those of head
// office are people and services, whose addresses change.
func (n *Node) knownClients() *known.Table {
	headOffice := n.takesEdges() && n.Config().Uplink == nil
	if n.clients == nil || headOffice {
		return nil
	}
	return n.clients.table
}

// expireClients keeps the clients that are locked out until an operator has acknowledged them.
func (n *Node) expireClients(now time.Time) {
	lockedOut, _ := n.lockedOut(n.clients.table, now)
	acks, isRemoved := n.acks(), removedBy(n.Config())
	acknowledged := len(lockedOut) > 0 && acks.Cover(lockoutEvent(lockedOut, acks, now))
	n.clients.table.Expire(now, func(r known.Record) bool { return acknowledged || isRemoved(r) })
}

// lockedOut returns the known clients that no longer get in. Those whose user the plan has removed are apart.
func (n *Node) lockedOut(table *known.Table, now time.Time) (lockedOut, removed []known.Record) {
	all := table.LockedOut(now)
	if len(all) == 0 {
		return nil, nil
	}
	isRemoved := removedBy(n.Config())
	for _, l := range all {
		if isRemoved(l.Record) {
			removed = append(removed, l.Record)
		} else {
			lockedOut = append(lockedOut, l.Record)
		}
	}
	return lockedOut, removed
}

// removedBy returns a function that reports whether the plan has removed a client's user.
func removedBy(c *config.Config) func(known.Record) bool {
	if !c.Link.Clients || c.Plan == nil {
		return func(known.Record) bool { return false }
	}
	planned, inFile, replaced := c.Plan.Clients.All(), ownUsers(c), c.ReplacedUsers()
	return func(r known.Record) bool {
		switch {
		case slices.ContainsFunc(planned, func(u logins.User) bool { return u.Name == r.User }):
			return false
		case slices.ContainsFunc(inFile, func(u broker.User) bool { return u.Name == r.User }):
			return slices.Contains(replaced, r.User)
		}
		return r.Password != "" // only a plan has named passwords
	}
}

// lockoutProblems reports the known clients that no longer get in.
func (n *Node) lockoutProblems() (list health.List) {
	table, now := n.knownClients(), time.Now()
	if table == nil {
		return nil
	}
	lockedOut, removed := n.lockedOut(table, now)
	if len(lockedOut) > 0 {
		list.Add(lockoutEvent(lockedOut, n.acks(), now))
	}
	if len(removed) > 0 {
		list.Add(health.LoginRemoved.New("clients whose user the plan has removed are kept out (%s): "+
			"give them another login, or switch them off", clientNames(removed)))
	}
	return list
}

// confinedProblems reports each port that listens on loopback by default, and whose known clients came from elsewhere.
func (n *Node) confinedProblems() (list health.List) {
	table := n.knownClients()
	if table == nil {
		return nil
	}
	for _, port := range n.Config().Confined() {
		shutOut := table.Absent(func(c known.Client, w known.Way) bool {
			return slices.Contains(port.ConnTypes, w.Type) && w.Plain == (port.Listener == config.PlainMQTT) && !reachesLoopback(c.IP)
		})
		if len(shutOut) == 0 {
			continue
		}
		c := health.PortConfined.New("the port for %s has no login, so it listens on %s only, and clients that used it are locked out (%s): "+
			"give it logins, or %s, and restart", port.Listener, config.Loopback, clientNames(shutOut), port.Remedy)
		list.Add(c.Of(health.Object{Type: "listener", Name: port.Listener}))
	}
	return list
}

// reachesLoopback reports whether a client with that address can reach [config.Loopback]. One at ::1 may not try it.
func reachesLoopback(ip string) bool {
	addr, err := netip.ParseAddr(ip)
	return err != nil || addr.Unmap().Is4() && addr.IsLoopback() // a client within the process has no address
}

// Lockouts describes the clients whose logins fail.
func (n *Node) Lockouts() health.List {
	all := append(n.portProblems(), n.lockoutProblems()...)
	return all.Filter(func(c health.Condition) bool { return c.Code == health.LoginFailing || c.Code == health.LoginRemoved })
}

// lockoutEvent returns one event for one or more clients, the latest first.
func lockoutEvent(lockedOut []known.Record, acks health.Acks, now time.Time) health.Condition {
	// An event whose time goes back is news. So it keeps the acknowledged time when its latest client logs in.
	last := lockedOut[0].Refused
	for _, a := range acks {
		if a.Code == health.LoginFailing && a.Last.After(last) && a.Last.Before(now) {
			last = a.Last
		}
	}
	return health.LoginFailing.New("clients that used to log in are locked out (%s), and the log says why: "+
		"correct the login and restart them, or acknowledge this if you meant it", clientNames(lockedOut)).Occurred(1, last)
}

func clientNames(clients []known.Record) string {
	var names []string
	for _, r := range clients[:min(len(clients), shownLockouts)] {
		name := cmp.Or(r.IP, logins.InProcess)
		if r.User != "" {
			name = fmt.Sprintf("%q at %s", r.User, name)
		}
		names = append(names, name)
	}
	if more := len(clients) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// countRefused counts a message that no stream got as a refusal by the stream that has its subject, and reports
// whether there is one.
func (n *Node) countRefused(account string, subj []byte) bool {
	return n.Engine != nil && len(n.Config().Exports) > 0 && n.Engine.CountDenied(account, subj)
}
