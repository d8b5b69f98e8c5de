package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/internal/broker/known"
	"petiole/internal/health"
	"petiole/internal/retry"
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
	saved []known.Record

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
func (k *clientKeeper) start(acks func() health.Acks) {
	ctx, stop := context.WithCancel(context.Background())
	k.stop = stop
	k.running.Go(func() {
		for retry.Sleep(ctx, saveClientsEvery) {
			now := time.Now()
			lockedOut := k.table.LockedOut(now)
			acknowledged := len(lockedOut) > 0 && acks().Cover(lockoutEvent(lockedOut, acks(), now))
			k.table.Expire(now, acknowledged)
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

// lockoutProblems reports the known clients that no longer get in.
func (n *Node) lockoutProblems() (list health.List) {
	table, now := n.knownClients(), time.Now()
	if table == nil {
		return nil
	}
	if lockedOut := table.LockedOut(now); len(lockedOut) > 0 {
		list.Add(lockoutEvent(lockedOut, n.acks(), now))
	}
	return list
}

// Lockouts describes the clients whose logins fail.
func (n *Node) Lockouts() health.List {
	all := append(n.portProblems(), n.lockoutProblems()...)
	return all.Filter(func(c health.Condition) bool { return c.Code == health.LoginFailing })
}

// lockoutEvent returns one event for a result of [known.Table.LockedOut], which must not be empty.
func lockoutEvent(lockedOut []known.Record, acks health.Acks, now time.Time) health.Condition {
	// An event whose time goes back is news. So it keeps the acknowledged time when its latest client logs in.
	last := lockedOut[0].Refused
	for _, a := range acks {
		if a.Code == health.LoginFailing && a.Last.After(last) && a.Last.Before(now) {
			last = a.Last
		}
	}
	var names []string
	for _, r := range lockedOut[:min(len(lockedOut), shownLockouts)] {
		name := cmp.Or(r.IP, "this process")
		if r.User != "" {
			name = fmt.Sprintf("%q at %s", r.User, name)
		}
		names = append(names, name)
	}
	if more := len(lockedOut) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return health.LoginFailing.New("clients that used to log in are locked out (%s), and the log says why: "+
		"correct the login and restart them, or acknowledge this if you meant it", strings.Join(names, ", ")).Occurred(1, last)
}

// countRefused counts a message that no stream got as a refusal by the stream that has its subject, and reports
// whether there is one.
func (n *Node) countRefused(account string, subj []byte) bool {
	return n.Engine != nil && len(n.Config().Exports) > 0 && n.Engine.CountDenied(account, subj)
}
