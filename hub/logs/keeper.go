// Package logs is the hub's end of package sync/logs. It fetches an edge's recent lines, and keeps its
// warnings and crashes in files that no client can reach. Each node of a cluster has a copy.
package logs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/storage/vfs"
)

// Key identifies an edge's log.
type Key string

// Invited returns the key of an invited edge. A replacement continues the log of the device that died.
func Invited(name string) Key { return Key("name " + name) }

// Device returns the key of any other edge, which could claim any name.
func Device(id string) Key { return Key("device " + id) }

// Call is a request to a node. Without Keep and Recent it asks for the kept batches.
type Call struct {
	Key     Key    `json:"key"`
	Earlier []Key  `json:"earlier,omitempty"` // add the kept batches of these
	Device  string `json:"device,omitempty"`  // add what this device has sent under other names
	Keep    *Batch `json:"keep,omitempty"`    // store this
	Recent  int    `json:"recent,omitempty"`  // fetch that many lines, if the edge is linked to the node
	Monthly int64  `json:"monthly,omitempty"` // with Recent: the edge's budget
}

// Answer is a node's response to a [Call].
type Answer struct {
	Node    string     `json:"-"`
	Error   string     `json:"error,omitempty"`
	Batches []Batch    `json:"batches,omitempty"`
	Since   time.Time  `json:"since,omitzero"`  // the node has no earlier batches
	Notes   []string   `json:"notes,omitempty"` // what a linked edge holds back
	Linked  bool       `json:"linked,omitempty"`
	Recent  *fleet.Log `json:"recent,omitempty"`
}

// Options configure a [Keeper].
type Options struct {
	Store string // the store directory
	Disk  vfs.Disk
	Log   *slog.Logger
	// CallAll passes a call to [Keeper.Serve] on each node of a cluster, including this one, and yields
	// the answers as they come. Without it, the keeper asks only itself.
	CallAll func(context.Context, Call) iter.Seq[Answer]
}

// Keeper serves the logs of edges on one node.
type Keeper struct {
	o        Options
	store    store
	refusals rate.Sometimes
	cancel   context.CancelFunc
	expiring sync.WaitGroup

	mu       sync.Mutex
	sessions map[Key]*edgeLink
}

// storeTimeout is how long a node may take to write or read its copy.
const storeTimeout = 5 * time.Second

// New returns a keeper. It starts nothing.
func New(o Options) *Keeper {
	k := &Keeper{o: o, sessions: map[Key]*edgeLink{}, refusals: rate.Sometimes{Interval: time.Hour}}
	k.store = store{dir: filepath.Join(o.Store, Dir), disk: o.Disk, log: o.Log, turn: make(chan struct{}, 1), sizes: map[string]int64{}}
	k.store.senders.files = map[string]map[string]*fleet.Crashes{}
	if o.CallAll == nil {
		k.o.CallAll = func(ctx context.Context, c Call) iter.Seq[Answer] { return slices.Values([]Answer{k.Serve(ctx, c)}) }
	}
	return k
}

// Start removes old batches now and once a day, until Close.
func (k *Keeper) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	k.cancel = cancel
	k.expiring.Go(func() {
		for {
			_ = k.store.begin() // until it succeeds, readers are told that lines may be missing
			k.store.expire(ctx)
			if !retry.Sleep(ctx, 24*time.Hour) {
				return
			}
		}
	})
}

// Close ends the work of Start.
func (k *Keeper) Close() {
	k.cancel()
	k.expiring.Wait()
}

// Serve answers a call from this node's files and links.
func (k *Keeper) Serve(ctx context.Context, c Call) (a Answer) {
	var err error
	switch {
	case c.Keep != nil:
		err = k.store.add(ctx, c.Key, *c.Keep)
	case c.Recent > 0:
		if s := k.session(c.Key); s != nil {
			a.Linked = true
			s.noteBudget(c.Monthly)
			a.Recent, err = fetch(ctx, s, c.Recent)
		}
	default:
		var kept archive
		kept, err = read(k.store.path(c.Key))
		a.Batches = kept.prune(time.Now())
		a.Since, _ = k.store.since()
		if len(kept) > 0 && kept[0].Lost {
			a.Since = kept[0].Received
		}
		for _, key := range c.Earlier {
			more, failure := read(k.store.path(key))
			a.Batches, err = append(a.Batches, more.prune(time.Now())...), cmp.Or(err, failure)
		}
		for _, path := range k.store.senders.paths(c.Device) {
			if path != k.store.path(c.Key) {
				more, failure := read(path)
				a.Batches, err = append(a.Batches, more.prune(time.Now()).from(c.Device)...), cmp.Or(err, failure)
			}
		}
		if s := k.session(c.Key); s != nil {
			a.Linked, a.Notes = true, heldBack(ctx, s)
		}
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

// keep stores a batch on all nodes that answer. One is enough: warnings matter most when much is broken.
func (k *Keeper) keep(ctx context.Context, key Key, b Batch) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	stored, failure := false, ""
	for a := range k.o.CallAll(ctx, Call{Key: key, Keep: &b}) {
		stored, failure = stored || a.Error == "", cmp.Or(a.Error, failure)
	}
	if !stored {
		return errors.New(failure)
	}
	return nil
}

// Kept returns an edge's warnings and crashes, from the copies of all nodes. Its notes give each reason
// why there may be more. began is when the edge's log began, or zero if that is unknown. device
// is its present key, and earlier are the keys under which its devices may have had logs before.
func (k *Keeper) Kept(ctx context.Context, key Key, device string, began time.Time, earlier ...Key) *fleet.Log {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var batches []Batch
	var notes []string
	var since time.Time
	linked := false
	for a := range k.o.CallAll(ctx, Call{Key: key, Earlier: earlier, Device: device}) {
		batches, notes, linked = append(batches, a.Batches...), append(notes, a.Notes...), linked || a.Linked
		if a.Error != "" {
			notes = append(notes, fmt.Sprintf("lines may be missing, because the copy of %s cannot be read: %s", cmp.Or(a.Node, "this hub"), a.Error))
		} else if !a.Since.IsZero() && (since.IsZero() || a.Since.Before(since)) {
			since = a.Since
		}
	}
	if since.After(began) && time.Since(since) < maxAge {
		notes = append(notes, "any lines from before "+since.UTC().Format(time.RFC3339)+" are missing: the hub's copy began then, at its first start or after a new disk, a restore or damage")
	}
	if !linked {
		notes = append(notes, notAsked)
	}
	slices.Sort(notes)
	return &fleet.Log{Lines: merge(batches), Notes: slices.Compact(notes)}
}

// ErrNotLinked means that no node has a link to the edge.
var ErrNotLinked = errors.New("it is not linked")

// Recent fetches at most n of an edge's newest lines. monthly is its budget, or 0.
func (k *Keeper) Recent(ctx context.Context, key Key, n int, monthly int64) (*fleet.Log, error) {
	ctx, cancel := context.WithTimeout(ctx, FetchTimeout+storeTimeout)
	defer cancel()
	err := ErrNotLinked
	var silent []string
	for a := range k.o.CallAll(ctx, Call{Key: key, Recent: n, Monthly: monthly}) {
		switch {
		case a.Recent != nil:
			return a.Recent, nil
		case a.Linked: // perhaps over a connection that the edge has left
			err = errors.New(a.Error)
		case a.Error != "":
			silent = append(silent, a.Node)
		}
	}
	if errors.Is(err, ErrNotLinked) && len(silent) > 0 {
		slices.Sort(silent)
		err = fmt.Errorf("it is offline, or linked to a node that is unreachable (%s)", strings.Join(silent, ", "))
	}
	return nil, err
}
