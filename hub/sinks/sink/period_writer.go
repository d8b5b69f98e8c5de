package sink

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet/completeness"
)

const (
	// demandedFetch is how long the clusters may take for their completeness logs while a command waits.
	demandedFetch = DemandPatience - time.Second
	// rereadEvery is how long an edit of the stored periods can go unnoticed, unless a command asks for its time.
	rereadEvery = time.Hour
)

// fetched is an answer of the clusters.
type fetched struct {
	streamStatements
	last   uint64 // the stream's last sequence after the answer
	demand uint64 // the number of demands before the question

	asked completeness.Interval // see [posting]
}

// periodWriter copies the completeness logs into the destination, behind the rows of its writer.
type periodWriter struct {
	w       *writer
	answers chan *fetched

	stored Periods   // nil while the destination refuses periods
	read   time.Time // when they were last read
	heads  map[string]head
	// waiting has the oldest and the newest answer that wait for their rows. So a lasting backlog still advances.
	waiting []*fetched
}

// startPeriodWriter fetches completeness logs until stop is called. A slow cluster thus never delays rows.
func (w *writer) startPeriodWriter(ctx context.Context) (stop func()) {
	w.keeper = &periodWriter{w: w, answers: make(chan *fetched, 1)}
	ctx, cancel := context.WithCancel(ctx)
	var fetching sync.WaitGroup
	if w.o.Statements != nil {
		fetching.Go(func() { w.keeper.fetch(ctx) })
	}
	return func() {
		cancel()
		w.board.update(func(v *posting) { v.current = false })
		fetching.Wait()
	}
}

func (k *periodWriter) fetch(ctx context.Context) {
	w := k.w
	var cache statementCache
	for {
		posted, timeout := w.board.read(), heartbeat
		if posted.demanded > posted.served {
			timeout = demandedFetch
		}
		now := completeness.Stamp(w.o.Now())
		asking, cancel := context.WithTimeout(ctx, timeout)
		a := w.o.Statements(asking, cache.query(w.account, w.o.Stream))
		cancel()
		b := streamStatements{
			account:   w.account,
			stream:    w.o.Stream,
			time:      now,
			edges:     cache.add(a),
			silent:    a.Silent,
			omissions: a.Omissions,
		}
		select {
		case k.answers <- &fetched{b, w.stream.State().Last, posted.demanded, posted.asked}:
			w.changed.Wake()
		case <-ctx.Done():
			return
		}
		select {
		case <-w.board.demands:
		case <-time.After(heartbeat):
		case <-ctx.Done():
			return
		}
	}
}

// statementCache has the statements of the clusters that have answered the last query.
type statementCache struct {
	versions  map[string]string
	byCluster map[string][]completeness.Statement
	byEdge    map[string][]completeness.Statement
	pasts     completeness.Pasts
}

// query asks for what the cache lacks.
func (c *statementCache) query(account, stream string) completeness.Query {
	return completeness.Query{Account: account, Stream: stream, Unless: c.versions, Split: true, Pasts: c.pasts.IDs()}
}

// add takes an answer, and returns [streamStatements.edges].
func (c *statementCache) add(a completeness.Answer) map[string][]completeness.Statement {
	if len(a.Statements) == 0 && maps.Equal(a.Versions, c.versions) {
		return c.byEdge
	}
	next := statementCache{versions: a.Versions, byCluster: map[string][]completeness.Statement{}, byEdge: map[string][]completeness.Statement{}}
	for cluster, version := range a.Versions {
		if version == c.versions[cluster] {
			next.byCluster[cluster] = c.byCluster[cluster]
		}
	}
	maps.Copy(next.byCluster, a.Statements)
	next.pasts = c.pasts.Complete(slices.Collect(maps.Values(next.byCluster))...)
	for edge := range c.byEdge {
		next.byEdge[edge] = nil
	}
	for _, group := range completeness.ByName(next.byCluster) {
		edge := text([]byte(group[0].Edge))
		next.byEdge[edge] = append(next.byEdge[edge], group...)
	}
	*c = next
	return c.byEdge
}

// hurries reports whether a command waits for the pending rows.
func (k *periodWriter) hurries() bool {
	return len(k.waiting) > 0 && (k.w.count.scanned || k.demanded(k.waiting[len(k.waiting)-1]))
}

func (k *periodWriter) demanded(f *fetched) bool { return f.demand > k.w.board.read().served }

// step writes the periods that are due. A destination that refuses only them still gets its rows.
func (k *periodWriter) step(ctx context.Context) error {
	if k.w.o.Statements == nil || k.w.ended() {
		return nil
	}
	err := k.advance(ctx)
	if !errors.Is(err, ErrNoPeriods) {
		return err
	}
	k.stored, k.waiting = nil, nil
	k.w.position.State.Periods.Whole = false
	k.w.board.update(func(v *posting) {
		v.refusal = err
		v.current = false
		v.served = v.demanded
	})
	return nil
}

func (k *periodWriter) advance(ctx context.Context) error {
	var f *fetched
	select {
	case f = <-k.answers:
		k.w.board.update(func(v *posting) { v.exported = len(f.edges) > 0 })
	default:
	}
	if err := k.refresh(ctx, f); err != nil {
		return err
	}
	if f != nil {
		k.waiting = append(k.waiting[:min(len(k.waiting), 1)], f)
	}
	counted := k.w.count.scanned
	state := &k.w.position.State
	checkDue := state.Periods.Suspect > 0 || state.Vanished.Last > 0
	if checkDue && !counted { // nothing is proven before the check has ended
		return nil
	}
	for i, due := range slices.Backward(k.waiting) {
		written := due.last <= k.w.position.Sequence
		if written && counted {
			k.waiting = k.waiting[i+1:]
			return k.settleCount(ctx, due)
		}
		if !written && (due != f || counted) {
			continue
		}
		next := k.sheet().after(&due.streamStatements, k.w.position.epoch())
		if written || next.periods.Equal(k.stored) { // then no file has to come early
			k.waiting = k.waiting[i+1:]
			return k.settle(ctx, next, due)
		}
	}
	return nil
}

func (k *periodWriter) sheet() sheet {
	return sheet{k.w.position.State.Periods, k.stored, k.w.exports.Rosters, k.heads}
}

// refresh loads the periods if the keeper has none, if that is due, or if those that a command asks for were edited.
// f may be nil. A restore or another writer changes the position's token, and so ends this writer.
func (k *periodWriter) refresh(ctx context.Context, f *fetched) error {
	switch {
	case k.read.IsZero():
	case f == nil:
		return nil
	case k.stored == nil, k.w.o.Now().Sub(k.read).Abs() >= rereadEvery:
	case !k.demanded(f):
		return nil
	default:
		var same bool
		err := k.w.call(ctx, func(ctx context.Context) (err error) {
			same, err = k.w.o.Destination.HasPeriods(ctx, k.stored, f.asked)
			return err
		})
		if same || err != nil {
			return err
		}
	}
	return k.load(ctx)
}

// load reads the periods, and takes back those that the position does not cover.
func (k *periodWriter) load(ctx context.Context) error {
	k.read = k.w.o.Now()
	err := k.w.call(ctx, func(ctx context.Context) (err error) {
		k.stored, err = k.w.o.Destination.ReadPeriods(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return k.store(ctx, k.sheet().verified())
}

// settleCount is like [periodWriter.settle], and also stores the findings of the writer's count, which it ends.
func (k *periodWriter) settleCount(ctx context.Context, f *fetched) error {
	w := k.w
	withFindings := func() (sheet, bool) {
		// The first pass gives a new edge its periods. The second proves the time of the gaps that have ended.
		first := k.sheet().after(&f.streamStatements, w.position.epoch())
		next, opened := first.counted(w.count.findings(), w.o.Now())
		return next.after(&f.streamStatements, w.position.epoch()), opened
	}
	_, opened := withFindings()
	if err := w.raiseFindings(ctx, opened); err != nil {
		return err
	}
	next, _ := withFindings() // the alarm may have added a loss
	next.Suspect = 0
	err := k.settle(ctx, next, f)
	if err == nil && !w.ended() { // an ended writer may have stored nothing
		w.endCount(nil)
	}
	return err
}

// settle stores the result of an answer, and ends the demands before it.
func (k *periodWriter) settle(ctx context.Context, next sheet, f *fetched) error {
	w, token := k.w, k.w.position.Token
	err := k.store(ctx, next)
	if err == nil && k.demanded(f) && token == w.position.Token { // only a commit shows that the destination was not restored
		err = w.commit(ctx, &Batch{Position: w.position})
	}
	if err == nil {
		w.board.update(func(v *posting) {
			v.refusal = nil
			v.current = true
			v.served = max(v.served, f.demand)
		})
	}
	return err
}

// store writes what has changed. A change of the coverage alone waits for the next commit.
func (k *periodWriter) store(ctx context.Context, next sheet) error {
	w := k.w
	p, watermarks := w.position, *w.exports
	p.State.Periods = next.coverage
	changed, sameRosters := !next.periods.Equal(k.stored), maps.EqualFunc(next.rosters, watermarks.Rosters, roster.equal)
	if changed {
		p.State.endAlarms(k.stored, next.periods)
	}
	if !sameRosters {
		watermarks.Rosters = next.rosters
		watermarks.save(&p, w.o.Now().UTC())
	}
	if changed || !sameRosters {
		if w.ended() { // the noted sequence may belong to the next epoch
			return nil
		}
		p.State.Periods.Digest = next.periods.digest()
		err := w.call(ctx, func(ctx context.Context) (err error) {
			p, err = w.o.Destination.WritePeriods(ctx, p, next.periods, k.stored)
			return err
		})
		if err != nil {
			return err
		}
	}
	w.position = p
	*w.exports = watermarks
	k.stored, k.heads = next.periods, next.heads
	w.progress.setPosition(&p) // an alarm may have ended
	w.board.update(func(v *posting) { v.periods, v.confirmed = next.periods, next.Confirmed })
	return nil
}
