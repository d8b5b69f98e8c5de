package ingest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// exportKey identifies an export.
type exportKey struct {
	Account string         `json:"account"`
	Edge    string         `json:"edge"` // public device key
	To      string         `json:"to"`
	UID     exportdata.UID `json:"uid"`
}

// request is an edge's request to open an export, after its permissions have been checked. Nodes
// exchange it as JSON.
type request struct {
	exportKey
	Name    string `json:"name"`           // the edge's name
	From    string `json:"from,omitempty"` // the edge's stream
	Invited bool   `json:"invited,omitempty"`
	// IfOwn is the error text to return if the stream holds messages of the hub's own clients. It
	// is empty if the edge may write to such a stream.
	IfOwn  string `json:"if_own,omitempty"`
	First  uint64 `json:"first,omitempty"`  // the first sequence that the edge's stream holds
	Kept   uint64 `json:"kept,omitempty"`   // see [frame.Offer.Kept]
	Far    bool   `json:"far,omitempty"`    // the edge belongs to another cluster than the stream
	Nested bool   `json:"nested,omitempty"` // see [frame.Offer.Nested]

	// Only the edge's node has these.
	id      *auth.Identity
	started bool // some hub has accepted the export before
}

func newRequest(id *auth.Identity, o *frame.Offer) *request {
	r := &request{exportKey: exportKey{cmp.Or(id.Account, accounts.Global), id.EdgeID, o.To, o.UID}, Name: id.Name, From: o.Stream, Invited: id.Invited(), First: o.First, Kept: o.Kept}
	r.id, r.started, r.Nested = id, o.Incarnation > 1, o.Nested && id.Site
	if !id.MayWriteByName(o.To) {
		r.IfOwn = fmt.Sprintf("stream %q holds messages of the hub's own, which user %q does not reach by a wildcard: %s, or export to another one",
			o.To, id.User, id.Remedy(o.To))
	}
	return r
}

// label returns the name of the hub's stream together with its account, for use in errors and log
// lines.
func (r *request) label() string { return accounts.Label(r.Account, r.To) }

// writer stores an export's batches in the hub's stream. The type target does that on this node,
// and the type relayed forwards them to the node that leads the stream.
type writer interface {
	transfer.CloseNotifier
	Position() (frame.Position, bool)
	// write is like [transfer.Target.Ingest]. It may modify in, but does not retain it.
	write(in *command.Ingest, done func(frame.Position, error)) error
}

// opened holds the part of an open export's state that is the same whether this node or another one
// leads the hub's stream.
type opened struct {
	req   *request
	ctx   context.Context // is cancelled when the export ends
	end   context.CancelCauseFunc
	pos   frame.Position // the export's stored position at the time when it was opened
	known bool
}

func newOpened(ctx context.Context, req *request) opened {
	ctx, end := context.WithCancelCause(ctx)
	return opened{req: req, ctx: ctx, end: end}
}

// Position implements transfer.Target.
func (o *opened) Position() (frame.Position, bool) { return o.pos, o.known }

// OnEnd implements transfer.CloseNotifier.
func (o *opened) OnEnd(ctx context.Context, fn func(error)) {
	context.AfterFunc(o.ctx, func() {
		if ctx.Err() == nil {
			fn(context.Cause(o.ctx))
		}
	})
}

// export implements [transfer.Target] on the node that the edge is connected to. It turns the
// edge's batches into stream commands.
type export struct {
	writer
	req        *request
	annotation command.Annotation
	site       string        // the name below which origins nest, or ""
	passed     headerPattern // of the latest message that has kept its origin
	objects    naming
	log        *slog.Logger
	ahead      bool // the warning that the edge's clock is ahead has already been logged

	onlySummaries bool       // as in the current batch
	swap          swapHeader // likewise
}

// Ingest implements transfer.Target. It ignores its context argument, and uses the context that was
// passed to Targets.Open.
func (x *export) Ingest(_ context.Context, b *frame.Batch, done func(frame.Position, error)) error {
	in := x.commandOf(b)
	x.onlySummaries = b.OnlySummaries
	x.swap = swapHeaderOf(x.req.id.Grant())
	if x.firstRewritten(in.Msgs) >= 0 {
		return x.writeRewritten(*in, done)
	}
	return x.write(in, done)
}

// Close implements transfer.Target.
func (x *export) Close() {}

// sizeOf returns how many bytes a command counts against the limits on data in flight, and against its account's.
func sizeOf(in *command.Ingest) int64 {
	size := int64(len(in.Gaps))*32 + 128 + int64(len(in.Msgs)*in.Annotation.Growth())
	for i := range in.Msgs {
		m := &in.Msgs[i]
		size += int64(len(m.Subject) + len(m.Header) + len(m.Data) + 32)
	}
	return size
}

// commandOf returns the command that stores a batch. The two share their list of messages.
func (x *export) commandOf(b *frame.Batch) *command.Ingest {
	in := &command.Ingest{
		Edge: x.req.Edge, UID: x.req.UID, Incarnation: b.Incarnation, Base: b.Base, First: b.First, Through: b.Through,
		PrevChain: b.Prev, Chain: b.Chain, Msgs: b.Msgs, Annotation: x.annotation,
	}
	if x.site != "" && slices.ContainsFunc(b.Msgs, x.keepsOrigin) { // other batches need no new store format
		in.Annotation.Site = x.site
	}
	for _, g := range b.Gaps {
		in.Gaps = append(in.Gaps, command.Gap{First: g.First, Last: g.Last, Reason: uint8(g.Reason)})
	}
	latest := time.Now().Add(command.MaxAhead).UnixNano()
	for i := range b.Msgs {
		m := &b.Msgs[i]
		if m.Time > latest && !x.ahead {
			x.ahead = true
			x.log.Warn("the clock of an edge is ahead of the hub's: its messages get the hub's time; set the clocks",
				"edge", x.req.Edge, "name", x.req.Name, "stream", x.req.label(), "message_time", time.Unix(0, m.Time).UTC())
		}
	}
	return in
}
