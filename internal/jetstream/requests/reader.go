package requests

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// Store is the part of [storage.Store] that requests read.
type Store interface {
	State() storage.State
	Load(seq uint64) (storage.Message, error)
	LoadNext(f storage.Filter, seq uint64) (storage.Message, error)
	LoadLast(pattern string, max uint64) (storage.Message, error)
	SeqAtTime(t int64) uint64
	NumPending(f storage.Filter, seq uint64) uint64
	Subjects(pattern string, fn func(subject string, s storage.SubjectState) bool)
}

// Reader finds the messages for get requests. It hides messages that have expired but are not
// removed yet.
type Reader struct {
	Store
	Expired     func(*storage.Message) bool
	SkipExpired func(seq uint64) uint64 // returns the sequence at which to continue after an expired message
	// Pin keeps the store's file open until release is called. Reads that have no error result need
	// this, because they could not report a failure to reopen the file.
	Pin func() (release func(), err error)
	// Damage returns any damage found so far in this replica of a replicated stream. The request
	// then fails instead of skipping the damaged messages, because another replica has them. The
	// field may be nil.
	Damage func() error
	// Missing returns an error if the stream is an import that may have given up a message at or
	// after the sequence from. The field may be nil.
	Missing func(from uint64) error
}

// complete returns the error from Missing if there is one, and otherwise err.
func (r *Reader) complete(from uint64, err error) error {
	if r.Missing == nil {
		return err
	}
	return cmp.Or(r.Missing(from), err)
}

// strict returns the error from Damage if there is one, and otherwise err.
func (r *Reader) strict(err error) error {
	if r.Damage == nil {
		return err
	}
	return cmp.Or(r.Damage(), err)
}

// ResponseWriter receives the messages of a multi-message response.
type ResponseWriter interface {
	// Await blocks until the client can take another message. An error ends the response.
	Await() error
	// Send sends a message with additional headers, given as alternating keys and values.
	Send(m *storage.Message, headers ...string)
}

const (
	// MaxExpired limits the expired messages that one request skips.
	MaxExpired = 1024
	// maxSubjects limits the subjects that one multi_last request may match.
	maxSubjects = 1024
)

// Statuses for a multi_last request that matches no subject or too many.
var (
	statusNone    = &Status{404, "No Results"}
	statusTooMany = &Status{413, "Too Many Results"}
)

// Find loads the one message that a request asks for.
func (r *Reader) Find(req *api.MsgGetRequest) (storage.Message, error) {
	upTo, seq := uint64(0), req.Seq
	if req.StartTime != nil {
		release, err := r.Pin()
		if err != nil {
			return storage.Message{}, err
		}
		defer release()
		seq = r.SeqAtTime(api.UnixNano(*req.StartTime))
	}
	one := req.LastFor == "" && req.NextFor == "" && req.StartTime == nil
	for range MaxExpired {
		var m storage.Message
		var err error
		switch {
		case req.LastFor != "":
			m, err = r.LoadLast(req.LastFor, upTo)
		case req.NextFor != "":
			m, err = r.LoadNext(storage.Filter{Patterns: []string{req.NextFor}}, seq)
		case req.StartTime != nil:
			m, err = r.LoadNext(storage.Filter{}, seq)
		default:
			m, err = r.Load(seq)
		}
		if err != nil || !one && req.LastFor == "" { // a search may have passed over missing messages
			err = r.complete(req.Seq, err)
		}
		if err = r.strict(err); err != nil || !r.Expired(&m) {
			return m, err
		}
		upTo = m.Seq - 1
		if one || req.LastFor != "" && upTo == 0 {
			break
		}
		seq = r.SkipExpired(m.Seq)
	}
	return storage.Message{}, storage.ErrNotFound
}

// budget returns the byte limit of a response.
func budget(req *api.MsgGetRequest) int {
	if req.MaxBytes <= 0 {
		return math.MaxInt
	}
	return req.MaxBytes
}

func sizeOf(m *storage.Message) int { return len(m.Subject) + len(m.Header) + len(m.Data) }

// Batch sends consecutive messages from a start position. It skips damaged messages, as consumers
// do. It returns the headers for the end-of-batch status.
func (r *Reader) Batch(req *api.MsgGetRequest, to ResponseWriter) (end []string, err error) {
	release, err := r.Pin()
	if err != nil {
		return nil, err
	}
	defer release()
	seq := req.Seq
	if req.StartTime != nil {
		seq = r.SeqAtTime(api.UnixNano(*req.StartTime))
	}
	var f storage.Filter
	if req.NextFor != "" {
		f.Patterns = []string{req.NextFor}
	}
	pending, known, left := r.NumPending(f, seq), r.State().Last, budget(req)
	var last uint64
	for sent := 0; sent < req.Batch && left > 0; {
		if err := to.Await(); err != nil {
			return nil, err
		}
		m, err := r.LoadNext(f, seq)
		for bad, damaged := storage.Damaged(err); damaged && bad >= seq; bad, damaged = storage.Damaged(err) {
			seq = bad + 1
			m, err = r.LoadNext(f, seq)
		}
		if err = r.strict(r.complete(max(req.Seq, last), err)); errors.Is(err, storage.ErrEOF) && sent > 0 {
			break
		}
		if err != nil {
			return nil, err
		}
		if pending > 0 {
			pending--
		}
		if r.Expired(&m) {
			seq = r.SkipExpired(m.Seq)
			if seq > m.Seq+1 {
				pending = r.NumPending(f, seq)
			}
			continue
		}
		sent++
		left -= sizeOf(&m)
		to.Send(&m, Progress(pending, last)...)
		last, seq = m.Seq, m.Seq+1
	}
	if r.State().Last > known { // new messages arrived during the response
		pending = r.NumPending(f, seq)
	}
	return Progress(pending, last), nil
}

// LastOfEach sends the last message of each matching subject. It returns the headers for the
// end-of-batch status, or an error status if there are no results or too many.
func (r *Reader) LastOfEach(req *api.MsgGetRequest, to ResponseWriter) (end []string, _ *Status, _ error) {
	release, err := r.Pin()
	if err != nil {
		return nil, nil, err
	}
	defer release()
	if err := r.complete(0, nil); err != nil {
		return nil, nil, err
	}
	upTo := req.UpToSeq
	if req.UpToTime != nil {
		upTo = r.SeqAtTime(api.UnixNano(*req.UpToTime))
		if upTo <= r.State().First {
			return nil, statusNone, nil
		}
		upTo--
	}
	if upTo == 0 {
		upTo = r.State().Last
	}
	seqs, total, err := r.lastSeqs(req, upTo)
	switch err = r.strict(err); {
	case err != nil:
		return nil, nil, err
	case total > maxSubjects:
		return nil, statusTooMany, nil
	case total == 0:
		return nil, statusNone, nil
	}
	var last uint64
	pending, sent, left := uint64(len(seqs)), 0, budget(req)
	for _, seq := range seqs {
		if err := to.Await(); err != nil {
			return nil, nil, err
		}
		pending--
		m, err := r.Load(seq)
		if err := r.strict(nil); err != nil {
			return nil, nil, err
		}
		if isMissing(err) || err == nil && r.Expired(&m) {
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		to.Send(&m, Progress(pending, last)...)
		last = m.Seq
		sent++
		left -= sizeOf(&m)
		if left <= 0 || req.Batch > 0 && sent >= req.Batch {
			break
		}
	}
	return append(Progress(pending, last), HeaderUpToSeq, strconv.FormatUint(upTo, 10)), nil, nil
}

// lastSeqs returns the sequence of each matching subject's last message, in ascending order,
// omitting those below req.Seq. total includes the omitted ones, and the search stops once total
// exceeds maxSubjects. lastSeqs returns only sequences because the messages could need unbounded
// memory.
func (r *Reader) lastSeqs(req *api.MsgGetRequest, upTo uint64) (seqs []uint64, total int, _ error) {
	found := map[string]uint64{} // the last sequence of each subject
	for _, p := range req.MultiLastFor {
		r.Subjects(p, func(subject string, st storage.SubjectState) bool {
			if st.First <= upTo {
				found[subject] = st.Last
			}
			return len(found) <= maxSubjects
		})
	}
	if len(found) > maxSubjects {
		return nil, len(found), nil
	}
	for name, seq := range found {
		if seq > upTo {
			m, err := r.LoadLast(name, upTo)
			for err == nil && m.Subject != name && m.Seq > 1 { // a stored subject may contain wildcards, so LoadLast may return another subject's message: look further back
				m, err = r.LoadLast(name, m.Seq-1)
			}
			if isMissing(err) || err == nil && m.Subject != name {
				continue
			}
			if err != nil {
				return nil, 0, err
			}
			seq = m.Seq
		}
		total++
		if seq >= req.Seq {
			seqs = append(seqs, seq)
		}
	}
	slices.Sort(seqs)
	return seqs, total, nil
}

// isMissing reports whether a message is not there, or is damaged.
func isMissing(err error) bool {
	_, damaged := storage.Damaged(err)
	return damaged || errors.Is(err, storage.ErrNotFound)
}
