package origin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// An origin that was restored from a backup gives new messages the sequences of copied ones. A feed
// must neither skip nor acknowledge them. This file detects such an origin by its timestamps and its list of
// restores. They are all that nats-server, mirrors, memory streams and old backups offer.

// branch names one history of an origin, because a backup may be restored many times. It lists the
// restores that have led to that history, after the entry branchRoot. The copying stream keeps the
// branch that it has read in place of the origin's epochs. Any other list means that it is unknown.
type branch []command.Epoch

var branchRoot = command.Epoch{ID: 1}

// StoreRestore is set in the ID of a restore of the origin's whole store. The origin forgets such a
// restore when it leaves that store, so its absence shows no fork.
const StoreRestore = 1 << 63

// parseBranch reads the value of [api.HeaderRestores]. Other servers send none.
func parseBranch(value []byte) (b branch, sameTimeFrom uint64) {
	fields := strings.Fields(string(value))
	if len(fields)%2 == 0 || len(fields)/2 > command.MaxRestores {
		return nil, 0
	}
	b = branch{branchRoot}
	for pair := range slices.Chunk(fields[1:], 2) {
		id, idErr := strconv.ParseUint(pair[0], 10, 64)
		last, lastErr := strconv.ParseUint(pair[1], 10, 64)
		if idErr != nil || lastErr != nil {
			return nil, 0
		}
		b = append(b, command.Epoch{ID: max(id, branchRoot.ID+1), Last: last})
	}
	if sameTimeFrom, err := strconv.ParseUint(fields[0], 10, 64); err == nil {
		return b, sameTimeFrom
	}
	return b, 0
}

// sharedWith returns the last sequence that means the same in both histories. That is math.MaxUint64
// if they are the same, or if one is unknown. b is the origin's, and other the one that was read.
func (b branch) sharedWith(other branch) uint64 {
	shared := uint64(math.MaxUint64)
	if len(b) == 0 || len(other) == 0 || b[0] != branchRoot || other[0] != branchRoot {
		return shared
	}
	for _, e := range slices.Concat(b, other) {
		if !isEpoch(e) && (!slices.Contains(b, e) && e.ID&StoreRestore == 0 || !slices.Contains(other, e)) {
			shared = min(shared, e.Last)
		}
	}
	return shared
}

// SharedThrough returns the last sequence that is certain to mean the same for an origin and its copy.
// restores is the origin's [api.HeaderRestores], read the epochs that the copy keeps for it, and newest
// the sequence of the last message that it has copied.
func SharedThrough(restores string, read []command.Epoch, newest uint64) uint64 {
	b, sameTimeFrom := parseBranch([]byte(restores))
	return b.provenWith(read, sameTimeFrom, newest)
}

// provenWith is like sharedWith, but also uses the copy's newest message. A restored origin that is itself
// a copy may have got that again. It proves nothing about later sequences that the copy has passed.
//
// Timestamps stand still after a clock is set back, and both histories then give new messages the
// same one. So the message is proof only if its timestamp first appears after the fork.
func (b branch) provenWith(other branch, sameTimeFrom, newest uint64) uint64 {
	shared := b.sharedWith(other)
	if sameTimeFrom > shared {
		return max(shared, newest)
	}
	return shared
}

// checkHistory returns [DivergedError] if the origin stream was restored to a state before pos.
//
// A Petiole origin says so in its response, or names another branch. The other sign is a last sequence below pos, for which
// checkHistory asks for the origin's stream info. A request that permissions deny gets no response
// at all. So it waits only four times rtt, the duration of the previous request, but at least
// maxPause. It skips that check if no response comes.
func (c *client) checkHistory(ctx context.Context, info *consumerInfo, pos *command.CopyPosition, rtt time.Duration) error {
	forked := info.branch.provenWith(c.branch, info.sameTimeFrom, pos.Newest.Seq)
	if shared, err := strconv.ParseUint(string(info.shared), 10, 64); err == nil {
		return c.restored(ctx, info, pos, min(shared, forked, pos.Through))
	}
	if forked < pos.Through {
		return c.restored(ctx, info, pos, forked)
	}
	unread := pos.Through == 0 || pos.Through+1 == c.req.Source.OptStartSeq // nothing was copied yet, and the configured start sequence may legitimately lie beyond the origin's last message
	if unread || info.NumPending > 0 && info.Delivered.Stream >= pos.Through {
		return nil
	}
	var res api.StreamInfoResponse
	_, err := c.request(ctx, max(maxPause, 4*rtt), "STREAM.INFO."+c.req.Source.Name, nil, nil, &res)
	switch s := res.StreamInfo; {
	case errors.Is(err, errRerouted):
		return err
	case err == nil && s != nil && s.State.LastSeq < pos.Through && (s.Cluster == nil || s.Cluster.Leader != ""):
		return c.restored(ctx, info, pos, s.State.LastSeq)
	}
	return ctx.Err()
}

// firstDoubtful asks an origin that names no branch for its first message that is newer than the one
// copied last. It returns that sequence if pos covers it, and otherwise 0. Only a delivery can prove a
// restore, because nats-server's search by time is not exact.
func (c *client) firstDoubtful(ctx context.Context, info *consumerInfo, pos *command.CopyPosition) (uint64, error) {
	if len(info.branch) > 0 || info.Config.AckPolicy != api.AckNone || info.TimeStamp.IsZero() || pos.Newest.Seq == 0 || pos.Newest.Time == command.UnknownTime {
		return 0, nil
	}
	cfg := c.consumerConfig(pos) // it gets no subscriber, so the origin soon deletes it
	cfg.Name, cfg.Sourcing = cfg.Name+"_"+rand.Text()[:8], false
	cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = api.DeliverByStartTime, 0, new(time.Unix(0, pos.Newest.Time+1).UTC())
	var res api.ConsumerInfoResponse
	_, err := c.createConsumer(ctx, cfg, nil, &res)
	if errors.Is(err, errRerouted) {
		return 0, err
	}
	if err != nil || res.ConsumerInfo == nil || res.Delivered.Stream >= pos.Newest.Seq { // permissions may allow only the copy's own consumer
		return 0, ctx.Err()
	}
	return res.Delivered.Stream + 1, nil
}

// restored returns the error for an origin that was restored. Its messages after the sequence
// shared are certainly new.
//
// Those up to shared may be new too, because a message from an edge keeps its old timestamp. An
// acknowledgement would destroy them. So a source of a work queue or an interest stream copies all
// that its consumer has not acknowledged, and may repeat some.
func (c *client) restored(ctx context.Context, info *consumerInfo, pos *command.CopyPosition, shared uint64) error {
	src, common := c.req.Source, shared
	switch {
	case info.Config.AckPolicy == api.AckNone:
	case info.AckFloor.Stream <= shared || src.Consumer != nil || c.req.Mirror:
		shared = min(info.AckFloor.Stream, pos.Through)
	case !c.deleteConsumer(ctx, c.req.ConsumerName()): // the backup lacked the consumer, and the one just created starts too late
		return errors.New("the origin was restored, and its consumer cannot be replaced: check that this server may delete consumers there")
	default:
		shared = max(src.OptStartSeq, 1) - 1
	}
	return &DivergedError{Resume: command.CopyPosition{Origin: pos.Origin, Through: shared}, Epochs: info.branch, Doubtful: common - min(common, shared)}
}

// checkRepeat examines a delivery whose sequence the position pos already covers. It returns
// [DivergedError] unless the message is one that was copied.
func (c *consumerInfo) checkRepeat(m command.CopyPoint, pos *command.CopyPosition) error {
	older := m.Seq < pos.Newest.Seq && m.Time <= pos.Newest.Time || pos.Newest.Time == command.UnknownTime
	widened := pos.Selection != 0 && c.selection != pos.Selection
	if (older || m == pos.Newest) && !widened {
		return nil
	}
	return &DivergedError{Resume: command.CopyPosition{Origin: pos.Origin, Through: m.Seq - 1}, Widened: widened}
}

// selectionOf returns a hash of the settings that decide which messages a consumer delivers. It is
// stored, so it must stay the same in every version.
func selectionOf(cfg *api.ConsumerConfig) uint64 {
	var start int64
	if cfg.OptStartTime != nil {
		start = api.UnixNano(*cfg.OptStartTime)
	}
	h := fnv.New64a()
	h.Write(fmt.Appendf(nil, "%q %d %d %d", slices.Sorted(slices.Values(cfg.Filters())), cfg.DeliverPolicy, cfg.OptStartSeq, start))
	return h.Sum64() | 1
}
