package service

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

const (
	// A Load record ends at one of these limits, so that other streams' records wait only briefly.
	loadExports = 32
	loadBytes   = 512 << 10
	loadMsgs    = 2048
	// loadWindow is the number of Load records in flight. The backup is read while the log syncs.
	loadWindow = 4
)

// Loader stores the messages of a backup in an empty file stream. After an error the stream must be
// deleted. A Loader is not safe for concurrent use.
type Loader struct {
	in      *Intake
	cfg     *api.StreamConfig // the configuration in the backup
	last    uint64            // sequence of the last message
	newest  int64             // the highest timestamp so far
	redated uint64
	sources map[string][]*loadedSource // the configured sources, by the first field of Nats-Stream-Source

	body    []byte // the messages of the next record
	msgs    int
	exports []command.LoadedExport

	flying  []int // the sizes of the records in flight, oldest first
	applied chan proposal.Result
}

// loadedSource has what the newest message of a source says about it.
type loadedSource struct {
	key       string
	selection string // the filters and the destinations, as in Nats-Stream-Source
	at        uint64 // the sequence of that message; 0: none
	natsformat.SourcePosition
}

// NewLoader returns a loader for a backup with the configuration cfg.
func (in *Intake) NewLoader(cfg *api.StreamConfig) *Loader {
	l := &Loader{in: in, cfg: cfg, sources: map[string][]*loadedSource{}, applied: make(chan proposal.Result, loadWindow)}
	for _, src := range cfg.Sources {
		name, filters, destinations := src.Identity()
		l.sources[name] = append(l.sources[name], &loadedSource{key: src.Key(), selection: filters + " " + destinations})
	}
	return l
}

// Add adds the next message, which must have a valid subject. It does not retain m.
func (l *Loader) Add(ctx context.Context, m *storage.Message) error {
	if m.Seq <= l.last || m.Seq > stream.MaxFirstSeq {
		return fmt.Errorf("message %d is out of order", m.Seq)
	}
	if len(l.sources) > 0 {
		l.noteSource(m)
	}
	if m.Time < l.newest {
		l.redated++
	}
	l.last, l.newest, l.msgs = m.Seq, max(l.newest, m.Time), l.msgs+1
	if len(m.Header)+len(m.Data) < loadBytes {
		l.body = command.AppendLoaded(l.body, m)
		if l.msgs < loadMsgs && len(l.body) < loadBytes {
			return nil
		}
		return l.propose(ctx, &command.Load{}, nil)
	}
	// A large message is not copied, and is the only one in flight.
	l.body = command.AppendLoadedHead(l.body, m)
	err := l.propose(ctx, &command.Load{}, m.Data)
	l.body = nil
	if err != nil {
		return err
	}
	return l.await(ctx, 0)
}

// Redated returns how many messages have got a later time, because a stream's timestamps never decrease.
func (l *Loader) Redated() uint64 { return l.redated }

// RollUp removes the messages that a rollup of one subject has replaced. Call it before Add for a message
// that was stored during the backup, which may have both.
func (l *Loader) RollUp(ctx context.Context, subj string, header []byte) error {
	if kind, _ := wire.HeaderValue(header, stream.HeaderRollup); string(kind) != "sub" || !l.cfg.AllowRollup || storage.HasWildcard(subj) {
		return nil
	}
	if err := l.propose(ctx, &command.Load{}, nil); err != nil {
		return err
	}
	if err := l.in.order.Propose(l.in.r.Group, nil, (&command.Purge{Subject: subj}).AppendTo(nil)); err != nil {
		return logRefusal(err)
	}
	return nil
}

// noteSource takes a source's position from the header of a message. Filters and destinations may
// contain white space, so it compares them with the configured ones.
func (l *Loader) noteSource(m *storage.Message) {
	value, _ := wire.HeaderValue(m.Header, stream.HeaderStreamSource)
	name, rest, _ := strings.Cut(string(value), " ")
	number, rest, _ := strings.Cut(rest, " ")
	seq, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return
	}
	rest = cmp.Or(rest, "> >") // early versions of nats-server wrote only name and sequence
	for _, src := range l.sources[name] {
		if tail, ok := strings.CutPrefix(rest, src.selection); ok && (tail == "" || tail[0] == ' ') {
			_, identity, _ := strings.Cut(strings.TrimPrefix(tail, " "), " ") // it follows the subject
			src.at, src.SourcePosition = m.Seq, natsformat.SourcePosition{Sequence: seq, Identity: identity}
		}
	}
}

// Positions returns how far the stream had copied its origins, according to its messages and to from,
// which may be nil. Call it after Finish. Only a store's positions keep the origins' identities,
// because an origin gets a new one from a backup of nats-server.
func (l *Loader) Positions(from *natsformat.Stream) (list []command.LoadedCopy) {
	current := from != nil && from.Current
	add := func(key string, at natsformat.SourcePosition) {
		if !current || !origin.ValidIdentity(at.Identity) {
			at.Identity = ""
		}
		if at.Sequence > 0 && at.Sequence <= stream.MaxFirstSeq {
			list = append(list, command.LoadedCopy{Key: key, Position: command.CopyPosition{Origin: at.Identity, Through: at.Sequence, Step: 1}})
		}
	}
	if m := l.cfg.Mirror; m != nil {
		add(m.Key(), natsformat.SourcePosition{Sequence: l.last}) // a mirror has its origin's sequences
	}
	for name, namesakes := range l.sources {
		for _, src := range namesakes {
			at := src.SourcePosition
			if current && src.at < from.SourcesFrom {
				at = cmp.Or(from.Sources[name+" "+src.selection], at)
			}
			add(src.key, at)
		}
	}
	return list
}

// AddState stores a part of the stream's other state. Call it after Finish.
func (l *Loader) AddState(ctx context.Context, part *command.LoadedState) error {
	if err := l.propose(ctx, &command.Load{}, part.AppendTo(nil)); err != nil {
		return err
	}
	return l.await(ctx, 0)
}

// AddExport adds the position of an edge that filled the stream. Call it after the last message.
func (l *Loader) AddExport(ctx context.Context, x command.LoadedExport) error {
	l.exports = append(l.exports, x)
	if len(l.exports) < loadExports {
		return nil
	}
	c := &command.Load{Exports: l.exports}
	l.exports = nil
	return l.propose(ctx, c, nil)
}

// Finish waits until all messages are stored. last is the last sequence that the stream had used.
// copied is the backup's value of [stream.Copies.SchedulesThrough].
func (l *Loader) Finish(ctx context.Context, last, copied uint64) error {
	if last > stream.MaxFirstSeq {
		return fmt.Errorf("the last sequence %d is too high", last)
	}
	l.last = max(last, l.last)
	c := &command.Load{Through: l.last, Exports: l.exports}
	if copied > 0 {
		c.Origins = append(c.Origins, command.LoadedOrigin{Key: stream.AnyOrigin, Through: min(copied, c.Through)})
	}
	return cmp.Or(l.propose(ctx, c, nil), l.await(ctx, 0))
}

// propose proposes c with the messages that were added since the last record. tail ends the record.
func (l *Loader) propose(ctx context.Context, c *command.Load, tail []byte) error {
	if err := cmp.Or(ctx.Err(), l.await(ctx, loadWindow-1)); err != nil {
		return err
	}
	in, size := l.in, len(l.body)+l.msgs*int(new(storage.Message).Size())
	if l.msgs > 0 { // the state does not count towards quotas
		size += len(tail)
	}
	unstored := size
	for _, n := range l.flying {
		unstored += n
	}
	if refused := in.checkSpace(unstored); refused != nil {
		return api.ErrStorageResourcesExceeded
	}
	if refused := in.admit(); refused != nil {
		return refused
	}
	now := in.env.Clock.Now()
	in.ages.logClocks(now, false)
	c.Time, c.Steady = now.UnixNano(), in.ages.steady(now)
	call := &proposal.Call{Done: func(r proposal.Result) { l.applied <- r }}
	if err := in.order.Propose(in.r.Group, call, c.AppendHead(nil, l.msgs), l.body, tail); err != nil {
		return logRefusal(err)
	}
	in.env.Order.Kick()
	l.flying, l.body, l.msgs = append(l.flying, size), l.body[:0], 0
	return nil
}

// await waits until at most n records are in flight.
func (l *Loader) await(ctx context.Context, n int) error {
	for len(l.flying) > n {
		select {
		case r := <-l.applied:
			l.flying = l.flying[1:]
			if err := cmp.Or(proposal.Err(r, r.Unknown), r.Err); err != nil {
				return err
			}
		case <-l.in.env.Life.Broken():
			return storage.ErrFailed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
