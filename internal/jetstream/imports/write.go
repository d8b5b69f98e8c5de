package imports

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// A client of an edge decides what to remove by what it has read in the import, which may be out of
// date. So the edge narrows the request, and the hub checks that its stream has the import's history.

var errNotSeen = api.ErrStreamOfflineReason.With("err", "the import is behind the hub and has not seen that message; try again later, or delete it at the hub")

// GuardRemoval returns the header for a client's publish to subj through the import s. If the publish
// is a rollup that purges a key, deletes an object or empties the stream, the header makes the hub
// refuse it unless the import has seen all that it would remove.
func (s *Import) GuardRemoval(subj string, header, data []byte) []byte {
	rollup, _ := wire.HeaderValue(header, stream.HeaderRollup)
	op, _ := wire.HeaderValue(header, "KV-Operation")
	var key string
	var last uint64
	switch {
	case strings.EqualFold(string(rollup), "all"):
		key, last = stream.HeaderExpectedLastSeq, s.replica.CopyPosition(s.replica.Config().Mirror).Through
	case strings.EqualFold(string(rollup), "sub") && (string(op) == "PURGE" || deletesObject(subj, data)):
		seen, _ := s.replica.Store.Subject(subj)
		key, last = stream.HeaderExpectedSubjSeq, seen.Last
	default:
		return header
	}
	if _, own := wire.HeaderValue(header, key); own { // the client has stated what it has seen
		return header
	}
	return wire.WithHeader(nil, header, key, fmt.Sprint(last))
}

// ExpectHistory returns the header for a client's publish through the import s. If the publish expects a
// sequence, the header makes the hub refuse it unless that sequence means the same there.
func (s *Import) ExpectHistory(header []byte) []byte {
	expects := func(key string) bool {
		seq, _ := wire.HeaderValue(header, key)
		return len(seq) > 0 && string(seq) != "0"
	}
	if !expects(stream.HeaderExpectedLastSeq) && !expects(stream.HeaderExpectedSubjSeq) {
		return header
	}
	cfg := s.replica.Config()
	pos := s.replica.CopyPosition(cfg.Mirror)
	history := fmt.Sprint(pos.Newest.Seq, pos.Newest.Time)
	if cfg.Import.MirroredBucket == "" { // otherwise the write goes to the original, which shares only the messages
		history += " " + pos.Origin
	}
	return wire.WithHeader(nil, header, api.HeaderExpectedHistory, history)
}

// GuardPurge returns the header and the body with which a client's purge goes to the hub.
func (s *Import) GuardPurge(header, body []byte) (_, _ []byte, _ error) {
	header, through, err := s.withHistory(header)
	if err != nil {
		return nil, nil, err
	}
	var req api.StreamPurgeRequest
	if err := requests.Decode(body, &req); err != nil {
		return nil, nil, err
	}
	if err := requests.CheckPurge(&req); err != nil {
		return nil, nil, err
	}
	if _, ok := chunksOf(s.replica.ID.Name, req.Subject); ok && req.Keep == 0 { // the import has not seen the chunks of a put that has just failed
		header = wire.WithHeader(nil, header, headerKeepDescribed, "true")
	} else if err := narrow(&req, s.replica.Store, through); err != nil {
		return nil, nil, err
	}
	body, err = json.Marshal(&req)
	return header, body, err
}

// GuardDelete returns the header with which a client's deletion of a message goes to the hub. stale
// reports whether the import is not keeping up with the hub.
func (s *Import) GuardDelete(header, body []byte, stale func() bool) ([]byte, error) {
	header, through, err := s.withHistory(header)
	if err != nil || !stale() {
		return header, err
	}
	var req api.MsgDeleteRequest
	if err := requests.Decode(body, &req); err != nil {
		return nil, err
	}
	if req.Seq > through {
		return nil, errNotSeen
	}
	return header, nil
}

// withHistory adds the import's history to the header of a removal, and returns how far the import has come.
func (s *Import) withHistory(header []byte) (_ []byte, through uint64, _ error) {
	src := s.replica.Config().Mirror
	if src.FilterSubject != "" {
		return nil, 0, api.ErrFilteredImport
	}
	pos := s.replica.CopyPosition(src)
	return wire.WithHeader(nil, header, api.HeaderStreamIdentity, pos.Origin, api.HeaderNewestCopied, fmt.Sprint(pos.Newest.Seq, pos.Newest.Time)), pos.Through, nil
}

// narrow limits a purge to the messages up to the sequence through, and keeps the same ones that the
// purge would keep in the import.
func narrow(req *api.StreamPurgeRequest, store storage.Store, through uint64) error {
	below := through + 1
	if req.Keep > 0 {
		kept, err := store.NthLast(cmp.Or(req.Subject, ">"), req.Keep)
		if err != nil && !errors.Is(err, storage.ErrNotFound) {
			return err
		}
		below = min(below, max(kept, 1))
	}
	req.Sequence, req.Keep = min(cmp.Or(req.Sequence, below), below), 0
	return nil
}
