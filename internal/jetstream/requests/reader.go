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

// Store is what requests read of a stream's messages; see [storage.Store].
type Store interface {
	State() storage.State
	Load(seq uint64) (storage.Message, error)
	LoadNext(f storage.Filter, seq uint64) (storage.Message, error)
	LoadLast(pattern string, max uint64) (storage.Message, error)
	SeqAtTime(t int64) uint64
	NumPending(f storage.Filter, seq uint64) uint64
	Subjects(pattern string, fn func(subject string, s storage.SubjectState) bool)
}

// Reader finds the messages that requests ask for. Nobody is to see expired ones, which are about
// to be removed.
type Reader struct {
	Store
	Expired     func(*storage.Message) bool
	SkipExpired func(seq uint64) uint64 // where reading goes on behind an expired message
	// Pin keeps the store readable until release, for the reads that return no error.
	Pin func() (release func(), err error)
	// Damage returns the damage met so far, if that must end an answer: another replica has the
	// messages. It may be nil.
	Damage func() error
}

// strict returns the damage that ends an answer, or else err.
func (r *Reader) strict(err error) error {
	if r.Damage == nil {
		return err
	}
	return cmp.Or(r.Damage(), err)
}

// ResponseWriter takes the messages of an answer of many.
type ResponseWriter interface {
	// Await waits until who asked can take one more. An error ends the answer.
	Await() error
	// Send sends a message with more headers, as pairs of key and value.
	Send(m *storage.Message, headers ...string)
}

const (
	// MaxExpired is how many expired messages one request passes over.
	MaxExpired = 1024
	// maxSubjects is how many subjects' last messages one request gets.
	maxSubjects = 1024
)

// What a request for last messages is answered that finds none, or too many.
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
		if err = r.strict(err); err != nil || !r.Expired(&m) {
			return m, err
		}
		if upTo = m.Seq - 1; one || req.LastFor != "" && upTo == 0 {
			break
		}
		seq = r.SkipExpired(m.Seq)
	}
	return storage.Message{}, storage.ErrNotFound
}

// budget is how many octets an answer may have left.
func budget(req *api.MsgGetRequest) int {
	if req.MaxBytes <= 0 {
		return math.MaxInt
	}
	return req.MaxBytes
}

func sizeOf(m *storage.Message) int { return len(m.Subject) + len(m.Header) + len(m.Data) }

// Batch answers with messages from a position on. It passes over damaged ones, as consumers do,
// and returns the headers of the answer's end.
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
		if err = r.strict(err); errors.Is(err, storage.ErrEOF) && sent > 0 {
			break
		}
		if err != nil {
			return nil, err
		}
		if pending > 0 {
			pending--
		}
		if r.Expired(&m) {
			if seq = r.SkipExpired(m.Seq); seq > m.Seq+1 {
				pending = r.NumPending(f, seq)
			}
			continue
		}
		sent++
		left -= sizeOf(&m)
		to.Send(&m, Progress(pending, last)...)
		last, seq = m.Seq, m.Seq+1
	}
	if r.State().Last > known { // more has come meanwhile
		pending = r.NumPending(f, seq)
	}
	return Progress(pending, last), nil
}

// LastOfEach answers with the last message of each subject that matches. It returns the headers
// of the answer's end, or a status if there is nothing to answer.
func (r *Reader) LastOfEach(req *api.MsgGetRequest, to ResponseWriter) (end []string, _ *Status, _ error) {
	release, err := r.Pin()
	if err != nil {
		return nil, nil, err
	}
	defer release()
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

// lastSeqs returns the sequences of those messages from req.Seq on, ascending, and how many there
// are in all, or more than maxSubjects. The messages together may take any amount of memory.
func (r *Reader) lastSeqs(req *api.MsgGetRequest, upTo uint64) (seqs []uint64, total int, _ error) {
	found := map[string]uint64{} // by subject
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
			for err == nil && m.Subject != name && m.Seq > 1 { // a name may look like a pattern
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
