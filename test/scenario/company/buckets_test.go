package company

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/bubble"
)

var bucketsKind = kind{"buckets", "replicated=yes|no history=1|3", func() activity { return &buckets{} }}

// buckets imports the hub's bucket PRICES and its object store FILES to each shop. Clients write at
// the hub and through the imports. Each shop has the keys SHOP.a, SHOP.b and SHOP.c, of which only the
// last is ever deleted. All shops share one object.
type buckets struct {
	c             *company
	options       args
	prices, files *origin
	shops         map[*machine]*shelf

	mu      sync.Mutex // guards the following, and the shelves' reads and views
	deleted []deletion
	broken  map[*message]bool // the objects whose put has failed at the hub, which may have purged their chunks
}

// deletion is a request to delete a key.
type deletion struct {
	key   string
	acked bool
	from  time.Time
	until time.Time
}

// shelf is what the readers of one shop have seen.
type shelf struct {
	prices, files *imported
	reads         map[string]reading // the latest of each key, and of the object
	view          map[string]reading // of the watcher
	stopWatcher   func()
}

// reading is a value that a reader has got.
type reading struct {
	value    *message
	revision uint64
	at       time.Time
}

const (
	pricesPrefix = "$KV.PRICES."
	fileName     = "till.bin"
)

var fileSubject = "$O.FILES.M." + base64.URLEncoding.EncodeToString([]byte(fileName))

func (b *buckets) verbs() []verb {
	const readers = " reads=6|0|20 pace=20ms|3ms|150ms|1s"
	return []verb{
		{"put-price", 12, "shop=SHOP via=HUB|shop key=a|b|c" + burst + readers, b.putPrice},
		{"delete-price", 3, "shop=SHOP via=HUB|shop|shop purge=no|yes|yes", b.deletePrice},
		{"put-file", 6, "via=HUB|SHOP size=100|9000|60000" + readers, b.putFile},
		{"read-shelf", 4, readers, b.read},
		{"edit-prices", 4, "at=SHOP filter=own|none" + importParams + readers, b.editPrices},
		{"edit-files", 2, "at=SHOP" + importParams + readers, b.editFiles},
		{"save-or-restore-bucket", 3, "bucket=PRICES|FILES from=newest|oldest again=no|no|yes" + readers, b.saveOrRestore},
	}
}

func (b *buckets) configure(c *company, options args) {
	b.c, b.options, b.shops, b.broken = c, options, map[*machine]*shelf{}, map[*message]bool{}
	b.prices = c.hubOrigin(jetstream.StreamConfig{Name: plan.BucketPrefix + "PRICES"}, options.yes("replicated"))
	b.files = c.hubOrigin(jetstream.StreamConfig{Name: "OBJ_FILES"}, options.yes("replicated"))
	for _, shop := range c.shops {
		b.shops[shop] = &shelf{prices: b.prices.importTo(shop, shop.Name+".>"), files: b.files.importTo(shop, ""), reads: map[string]reading{}}
		allow := &shop.rights.Extra.Publish.Allow
		*allow = append(*allow, pricesPrefix+shop.Name+".>", "$O.FILES.>", "$JS.API.STREAM.PURGE.OBJ_FILES")
	}
}

func (b *buckets) open() {
	b.c.insist("fill the buckets", func() error {
		hub := b.c.hub()
		return b.c.visit(hub, func(cl *client) error {
			_, err := cl.js.CreateKeyValue(cl.ctx, jetstream.KeyValueConfig{Bucket: "PRICES", History: uint8(b.options.number("history")), Replicas: b.prices.cfg.Replicas})
			if err == nil {
				_, err = cl.js.CreateObjectStore(cl.ctx, jetstream.ObjectStoreConfig{Bucket: "FILES", Replicas: b.files.cfg.Replicas})
			}
			for _, shop := range b.c.shops {
				for _, key := range keysOf(shop) {
					err = errors.Join(err, b.prices.publish(cl, b.c.message(hub, pricesPrefix+key, 0), nil))
				}
			}
			return errors.Join(err, b.store(cl, b.c.message(hub, fileSubject, 0)))
		})
	})
	b.c.insist("import the buckets", b.checkImports)
	for _, shop := range b.c.shops {
		b.watch(shop)
	}
}

func keysOf(shop *machine) []string {
	return []string{shop.Name + ".a", shop.Name + ".b", shop.Name + ".c"}
}

func (b *buckets) putPrice(a args) {
	prefix := pricesPrefix + a["shop"] + "."
	b.prices.burst(b.c.writer(a), a, prefix+a["key"], prefix+"a", prefix+"b")
	b.read(a)
}

func (b *buckets) deletePrice(a args) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, d := len(b.deleted), deletion{key: a["shop"] + ".c", from: time.Now()}
	b.deleted = append(b.deleted, d)
	b.c.spawn(func() {
		err := b.c.visit(b.c.writer(a), func(cl *client) error {
			kv, err := cl.js.KeyValue(cl.ctx, "PRICES")
			switch {
			case err != nil:
				return err
			case a.yes("purge") && a["via"] == "shop":
				return b.purgeAtShop(cl, kv, b.c.writer(a), d.key)
			case a.yes("purge"):
				return kv.Purge(cl.ctx, d.key)
			}
			return kv.Delete(cl.ctx, d.key)
		})
		b.mu.Lock()
		defer b.mu.Unlock()
		b.deleted[i].acked, b.deleted[i].until = err == nil, time.Now()
	})
}

// purgeAtShop purges a key through the import. That fails if the hub has something newer, unless the
// shop has just written the key (docs/reference/imports.md, "Writing to an import").
func (b *buckets) purgeAtShop(cl *client, kv jetstream.KeyValue, shop *machine, key string) error {
	began, outcome := time.Now(), make(chan error, 1)
	go func() { outcome <- kv.Purge(cl.ctx, key) }()
	time.Sleep(time.Microsecond) // the request has left, and has no effect yet
	seen, unread := kv.Get(cl.ctx, key)
	if err := <-outcome; err != nil || unread != nil || len(b.prices.history()) > 0 {
		return err
	}
	recent, posts := began.Add(-10*time.Second), b.prices.published()
	posts = slices.DeleteFunc(posts, func(p post) bool { return p.subject != pricesPrefix+key })
	b.mu.Lock()
	defer b.mu.Unlock()
	wrote := slices.ContainsFunc(posts, func(p post) bool { return p.from == shop && !p.made.Before(recent) }) ||
		len(slices.DeleteFunc(slices.Clone(b.deleted), func(d deletion) bool { return d.key != key || d.from.Before(recent) })) > 1
	for _, p := range posts {
		if !wrote && p.seq > seen.Revision() && p.acked.Before(began) {
			b.c.report("buckets", vanished("%s has purged %v without having seen it", shop.Name, p))
		}
	}
	return nil
}

func (b *buckets) putFile(a args) {
	at := b.c.writer(a)
	b.c.spawn(func() {
		b.c.visit(at, func(cl *client) error { return b.store(cl, b.c.message(at, fileSubject, a.number("size"))) })
	})
	b.read(a)
}

// store puts an object. Its description names m.
func (b *buckets) store(cl *client, m *message) error {
	err := b.files.record(m, func() (uint64, error) {
		store, err := cl.js.ObjectStore(cl.ctx, "FILES")
		if err == nil {
			ctx, cancel := context.WithTimeout(cl.ctx, 10*time.Second)
			defer cancel()
			meta := jetstream.ObjectMeta{Name: fileName, Description: fmt.Sprint(m.id), Opts: &jetstream.ObjectMetaOptions{ChunkSize: 4096}}
			_, err = store.Put(ctx, meta, bubble.Object(m.payload))
		}
		return 0, err
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	b.broken[m] = err != nil && !m.from.isShop
	return err
}

func (b *buckets) editPrices(a args) {
	b.shops[b.c.machine(a["at"])].prices.edit(map[string]string{"own": a["at"] + ".>"}[a["filter"]], a)
	b.read(a)
}

func (b *buckets) editFiles(a args) {
	b.shops[b.c.machine(a["at"])].files.edit("", a)
	b.read(a)
}

func (b *buckets) saveOrRestore(a args) {
	b.read(a)
	map[string]*origin{"PRICES": b.prices, "FILES": b.files}[a["bucket"]].saveOrRestore(a)
}

// read makes a client of each shop read its keys and the object a few times.
func (b *buckets) read(a args) {
	for _, shop := range b.c.shops {
		b.c.spawn(func() {
			b.c.visit(shop, func(cl *client) error {
				for i := 0; i < a.number("reads") && cl.ctx.Err() == nil; i++ {
					time.Sleep(a.duration("pace"))
					b.readPrices(cl, shop)
					b.readFile(cl, shop)
				}
				return nil
			})
		})
	}
}

// readPrices ignores errors other than "not found" (docs/reference/imports.md, "Room for imports").
func (b *buckets) readPrices(cl *client, shop *machine) {
	kv, err := cl.js.KeyValue(cl.ctx, "PRICES")
	if err != nil {
		return
	}
	for _, key := range keysOf(shop) {
		began := time.Now()
		switch e, err := kv.Get(cl.ctx, key); {
		case err == nil:
			b.saw(b.shops[shop].prices, key, began, reading{b.c.identify(e.Value()), e.Revision(), time.Now()})
		case errors.Is(err, jetstream.ErrKeyNotFound) && !b.deletedSince(key, time.Time{}) && !b.emptied(b.prices):
			b.c.report("buckets", vanished("%s has no value for %s", shop.Name, key))
		}
	}
}

// emptied reports whether a restored node has come back without the stream's messages.
func (b *buckets) emptied(o *origin) bool {
	return o.wentBack(func(r rollback) bool { return r.from.IsZero() })
}

// deletedSince reports whether the key may have been deleted since then.
func (b *buckets) deletedSince(key string, since time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.deleted, func(d deletion) bool { return d.key == key && (!d.acked || !d.until.Before(since)) })
}

// readFile demands that the import describes an object, and has all its chunks.
func (b *buckets) readFile(cl *client, shop *machine) {
	began := time.Now()
	switch r, whole, err := b.describe(cl); {
	case errors.Is(err, jetstream.ErrMsgNotFound) && !b.emptied(b.files):
		b.c.report("buckets", vanished("%s has no object", shop.Name))
	case err != nil:
	case !whole && !b.mayLackChunks(r.value) && !b.mayBePartial(b.shops[shop].files):
		b.c.report("buckets", vanished("%s lacks chunks of %v", shop.Name, r.value))
	default:
		b.saw(b.shops[shop].files, fileName, began, r)
	}
}

// mayBePartial reports whether the import may be without room. A read of its chunks then gets an error.
func (b *buckets) mayBePartial(im *imported) bool {
	err := b.c.visit(im.shop, func(cl *client) error {
		store, err := cl.js.ObjectStore(cl.ctx, "FILES")
		if err == nil {
			_, err = store.GetBytes(cl.ctx, fileName)
		}
		return err
	})
	return err != nil && (b.c.ever([]*machine{im.shop}, diskFull) || im.had(time.Time{}, func(e importEdit) bool { return e.MaxBytes > 0 }))
}

// mayLackChunks reports whether a client of the hub may have broken its own object: by the purge after
// a failed put, or by a put that a restore has interrupted.
func (b *buckets) mayLackChunks(m *message) bool {
	p := b.files.postOf(m)
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.broken[m] || !m.from.isShop && b.files.wentBack(func(r rollback) bool {
		return !p.made.After(r.until) && (p.acked.IsZero() || !p.acked.Before(r.until))
	})
}

// describe returns the present object, and whether it has all its chunks.
func (b *buckets) describe(cl *client) (r reading, whole bool, _ error) {
	s, err := cl.js.Stream(cl.ctx, "OBJ_FILES")
	if err != nil {
		return r, false, err
	}
	raw, err := s.GetLastMsgForSubject(cl.ctx, fileSubject)
	if err != nil {
		return r, false, err
	}
	var object jetstream.ObjectInfo
	if err := json.Unmarshal(raw.Data, &object); err != nil {
		return r, false, err
	}
	chunks := "$O.FILES.C." + object.NUID
	info, err := s.Info(cl.ctx, jetstream.WithSubjectFilter(chunks))
	if err != nil {
		return r, false, err
	}
	if again, err := s.GetLastMsgForSubject(cl.ctx, fileSubject); err != nil || !bytes.Equal(again.Data, raw.Data) {
		return r, false, errors.Join(errors.New("the object has changed"), err)
	}
	posts := b.files.published()
	i := slices.IndexFunc(posts, func(p post) bool { return fmt.Sprint(p.id) == object.Description })
	return reading{posts[i].message, raw.Sequence, time.Now()}, info.State.Subjects[chunks] == uint64(object.Chunks), nil
}

// saw checks a read against the latest one that had ended before it began.
func (b *buckets) saw(im *imported, key string, began time.Time, r reading) {
	b.mu.Lock()
	defer b.mu.Unlock()
	reads := b.shops[im.shop].reads
	if before := reads[key]; before.at.Before(began) {
		b.checkOrder(im, key, before, r)
		reads[key] = r
	}
}

// checkOrder demands that r is not older than before, unless a restore has undone that value.
func (b *buckets) checkOrder(im *imported, key string, before, r reading) {
	switch {
	case r.value == nil || key != fileName && r.value.subject != pricesPrefix+key:
		b.c.report("buckets", doubled("%s has a value for %s that nobody has put there", im.shop.Name, key))
	case !im.permitted(r.value):
		b.c.report("buckets", leaked("%s has %v", im.shop.Name, r.value))
	case before.value == nil || before.value == r.value || r.revision > before.revision:
	case !im.undone(im.postOf(before.value)) && !im.readsOld(before.at) && !b.c.during(before.at, before.at, []*machine{im.shop}, restored):
		b.c.report("buckets", doubled("%s has gone back from %v to %v", im.shop.Name, before.value, r.value))
	}
}

// watch starts the shop's watcher, which keeps a view of its keys.
func (b *buckets) watch(shop *machine) {
	s := b.shops[shop]
	s.stopWatcher = b.c.keep(shop, appUser, func(cl *client) {
		kv, err := cl.js.KeyValue(cl.ctx, "PRICES")
		if err != nil {
			return
		}
		watcher, err := kv.WatchAll(cl.ctx)
		if err != nil {
			return
		}
		view := map[string]reading{}
		b.mu.Lock()
		s.view = view
		b.mu.Unlock()
		for e := range watcher.Updates() {
			if e == nil {
				continue
			}
			r := reading{b.c.identify(e.Value()), e.Revision(), time.Now()}
			b.mu.Lock()
			if e.Operation() == jetstream.KeyValuePut {
				b.checkOrder(s.prices, e.Key(), view[e.Key()], r)
			}
			view[e.Key()] = r
			b.mu.Unlock()
		}
	})
}

func (b *buckets) notice(e *event) {
	b.prices.notice(e)
	b.files.notice(e)
	if s := b.shops[e.at]; s != nil {
		s.prices.notice(e)
		s.files.notice(e)
	}
}

func (b *buckets) waiting() (work string) {
	for _, shop := range b.c.shops {
		work += b.shops[shop].prices.waiting() + b.shops[shop].files.waiting()
	}
	return work
}

func (b *buckets) finish() {
	for _, shop := range b.c.shops {
		s := b.shops[shop]
		s.prices.finish()
		s.files.finish()
		b.prices.publishLast(pricesPrefix + shop.Name + ".b")
		if s.prices.had(time.Time{}, func(e importEdit) bool { return e.removed }) { // its consumers are deleted with it
			b.c.insist("import the bucket", func() error { return b.checkImport(s.prices) })
			s.stopWatcher()
			b.watch(shop)
		}
	}
}

func (b *buckets) checkImport(im *imported) error {
	stored, err := im.read()
	if err != nil {
		return err
	}
	return im.check(stored)
}

func (b *buckets) checkImports() (err error) {
	for _, shop := range b.c.shops {
		err = errors.Join(err, b.checkImport(b.shops[shop].prices), b.checkImport(b.shops[shop].files))
	}
	return err
}

func (b *buckets) check() error {
	stored, err := b.prices.read()
	if err != nil {
		return err
	}
	latest := map[string]reading{}
	for _, raw := range stored {
		latest[strings.TrimPrefix(raw.Subject, pricesPrefix)] = reading{value: b.c.identify(raw.Data), revision: raw.Sequence}
	}
	return errors.Join(b.checkPrices(latest), b.checkFile(), b.checkImports(), b.checkWatchers(latest))
}

// checkPrices demands that the hub has each acknowledged value, or a later one.
func (b *buckets) checkPrices(latest map[string]reading) error {
	for _, p := range b.prices.published() {
		key := strings.TrimPrefix(p.subject, pricesPrefix)
		r := latest[key]
		if !p.acked.IsZero() && !b.prices.undone(p) && r.value != p.message && (r.revision <= p.seq || r.value == nil && !b.deletedSince(key, p.made)) {
			return vanished("%v had the revision %d, but the hub has %v at %d", p, p.seq, r.value, r.revision)
		}
	}
	return nil
}

// checkFile demands that the hub's object is whole, and that no later put was acknowledged.
func (b *buckets) checkFile() error {
	return b.c.visit(b.c.hub(), func(cl *client) error {
		r, whole, err := b.describe(cl)
		switch {
		case errors.Is(err, jetstream.ErrMsgNotFound) && b.emptied(b.files):
			return nil
		case err != nil:
			return err
		case !whole && !b.mayLackChunks(r.value):
			return vanished("the hub lacks chunks of %v", r.value)
		}
		stays := b.files.postOf(r.value)
		for _, p := range b.files.published() {
			if !p.acked.IsZero() && !stays.acked.IsZero() && p.made.After(stays.acked) && !b.files.undone(p) {
				return vanished("the hub has the object %v, and not the later %v", stays, p)
			}
		}
		return nil
	})
}

// checkWatchers demands that each watcher has the latest values. It does not get a value that a restore
// has brought back (docs/reference/imports.md).
func (b *buckets) checkWatchers(latest map[string]reading) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, shop := range b.c.shops {
		s := b.shops[shop]
		for _, key := range keysOf(shop) {
			want := latest[key].value
			if want != nil && s.view[key].value != want && !s.prices.planned().removed &&
				!b.prices.wentBack(func(r rollback) bool { return !want.made.After(r.until) }) {
				return vanished("the watcher at %s has %v, and not %v", shop.Name, s.view[key].value, want)
			}
		}
	}
	return nil
}
