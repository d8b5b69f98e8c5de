package erasure

import (
	"encoding/binary"
	"fmt"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// KeyProgress is the key under which a stream's store saves its [Progress].
const KeyProgress = "overwritten"

// Progress records that all replicas have overwritten the messages that a stream had removed by some
// moment. It stays true, whatever happens to the stream later.
type Progress struct {
	Removed uint64 // how many sequences had no message
	Before  int64  // all messages with an earlier time, in Unix nanoseconds, were among them
}

// ProgressFor returns the record of progress that is due once all that st lacks has been overwritten.
func ProgressFor(st *storage.State) Progress {
	r := Progress{Removed: st.Last - st.Msgs, Before: st.FirstTime}
	if st.Msgs == 0 {
		r.Before = st.LastTime // the next message may get the same time
	}
	return r
}

// Covers reports whether nothing has been removed between r and the later record of progress due.
func (r Progress) Covers(due Progress) bool { return r.Removed == due.Removed }

// GoneBefore returns the time before which no message of a stream in the state st is left in any
// file. It is zero if that is unknown. started is when the server did.
func (r Progress) GoneBefore(st *storage.State, started, now time.Time) time.Time {
	due := ProgressFor(st)
	before := due.Before
	switch {
	case !r.Covers(due):
		before = min(before, r.Before)
	case st.Msgs == 0: // an idle stream must not hold back a site's answer; days and starts keep reports rare
		nextMicrosecond := time.Unix(0, before).Truncate(time.Microsecond).Add(time.Microsecond) // a sink's table knows no finer time
		before = max(nextMicrosecond.UnixNano(), now.Truncate(Every).UnixNano(), min(started.UnixNano(), now.UnixNano()))
	}
	if before <= 0 {
		return time.Time{}
	}
	return time.Unix(0, before).UTC()
}

// Encode returns the record of progress as a record and the store hold it.
func (r Progress) Encode() []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, r.Removed), uint64(r.Before))
}

// Decode reads the output of Encode. After an error, r is unchanged.
func (r *Progress) Decode(b []byte) error {
	in := varint.NewReader(b)
	got := Progress{Removed: in.Uint(), Before: int64(in.Uint())}
	if in.Failed() {
		return fmt.Errorf("%w: the progress of an erasure", command.ErrMalformed)
	}
	*r = got
	return nil
}

// Every is how often an edge overwrites the messages that its streams have removed.
const Every = 24 * time.Hour

// WaitError is the error that says why an erasure cannot begin, or has not ended. Try again later.
type WaitError struct {
	Node string // the node that it waits for; empty on a single server
	Why  string // completes a sentence about that node, as in "is not current"
}

func (w *WaitError) Error() string {
	if w.Node == "" {
		return "the server " + w.Why
	}
	return "node " + w.Node + " " + w.Why
}

// Unfinished is [WaitError.Why] while a node's eraser has work for the stream.
const Unfinished = "is still overwriting"
