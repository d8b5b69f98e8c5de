package requests

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
	"petiole/storage/memstore"
)

// answer is a ResponseWriter that collects the sequence of each message sent, and the number of
// messages that its headers report as remaining.
type answer struct {
	seqs []uint64
	left []string
	most int // number of messages that the client reads; 0: all
}

var errGone = errors.New("nobody reads")

func (a *answer) Await() error {
	if a.most > 0 && len(a.seqs) == a.most {
		return errGone
	}
	return nil
}

func (a *answer) Send(m *storage.Message, headers ...string) {
	a.seqs = append(a.seqs, m.Seq)
	a.left = append(a.left, headers[1])
}

// testReader returns a Reader with messages 1 to 9 on subjects a, b and c in turn. Message 4 is
// deleted and message 5 has expired.
func testReader(t *testing.T) *Reader {
	t.Helper()
	s := memstore.New()
	for i := range 9 {
		if _, err := s.Append(storage.Message{Subject: string("abc"[i%3]), Time: int64(i + 1), Data: make([]byte, 9)}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Remove(4); err != nil {
		t.Fatal(err)
	}
	return &Reader{
		Store: s, Expired: func(m *storage.Message) bool { return m.Seq == 5 }, SkipExpired: func(seq uint64) uint64 { return seq + 1 },
		Pin: func() (func(), error) { return func() {}, nil },
	}
}

func get(t *testing.T, body string) *api.MsgGetRequest {
	t.Helper()
	var req api.MsgGetRequest
	if err := json.Unmarshal([]byte(body), &req); err != nil {
		t.Fatal(err)
	}
	return &req
}

func TestFindMessage(t *testing.T) {
	r := testReader(t)
	for body, want := range map[string]uint64{
		`{"seq":3}`:                    3,
		`{"seq":4}`:                    0,
		`{"seq":5}`:                    0,
		`{"last_by_subj":"b"}`:         8,
		`{"seq":4,"next_by_subj":"*"}`: 6,
		`{"seq":5,"next_by_subj":"b"}`: 8,
		`{"seq":9,"next_by_subj":"a"}`: 0,
		`{"start_time":"1970-01-01T00:00:00.000000005Z"}`: 6,
		`{"last_by_subj":"d"}`:                            0,
	} {
		m, err := r.Find(get(t, body))
		if m.Seq != want || (err != nil) != (want == 0) {
			t.Errorf("%s: message %d, %v, want %d", body, m.Seq, err, want)
		}
	}
}

func TestBatch(t *testing.T) {
	for _, tc := range []struct {
		body string
		most int
		want string // sequences, pending counts and the final headers
		err  error
	}{
		{`{"seq":1,"batch":3}`, 0, "[1 2 3] [7 6 5] 5 3", nil},
		{`{"seq":3,"batch":9}`, 0, "[3 6 7 8 9] [5 3 2 1 0] 0 9", nil},
		{`{"seq":1,"batch":9,"next_by_subj":"b"}`, 0, "[2 8] [2 0] 0 8", nil},
		{`{"seq":1,"batch":9,"max_bytes":15}`, 0, "[1 2] [7 6] 6 2", nil},
		{`{"seq":10,"batch":9}`, 0, "", storage.ErrEOF},
		{`{"seq":1,"batch":9}`, 2, "", errGone},
	} {
		a := &answer{most: tc.most}
		end, err := testReader(t).Batch(get(t, tc.body), a)
		if !errors.Is(err, tc.err) {
			t.Errorf("%s: %v, want %v", tc.body, err, tc.err)
		}
		if err == nil {
			if got := fmt.Sprint(a.seqs, " ", a.left, " ", end[1], " ", end[3]); got != tc.want {
				t.Errorf("%s: %s, want %s", tc.body, got, tc.want)
			}
		}
	}
}

func TestLastOfEach(t *testing.T) {
	for _, tc := range []struct {
		body string
		want []uint64
		code int
	}{
		{`{"multi_last":["*"]}`, []uint64{7, 8, 9}, 0},
		{`{"multi_last":["a","c"]}`, []uint64{7, 9}, 0},
		{`{"multi_last":["*"],"up_to_seq":6}`, []uint64{1, 6}, 0}, // message 5 has expired, so it is left out
		{`{"multi_last":["*"],"seq":8}`, []uint64{8, 9}, 0},
		{`{"multi_last":["*"],"batch":2}`, []uint64{7, 8}, 0},
		{`{"multi_last":["*"],"up_to_time":"1970-01-01T00:00:00.000000004Z"}`, []uint64{1, 2, 3}, 0},
		{`{"multi_last":["*"],"up_to_time":"1970-01-01T00:00:00.000000001Z"}`, nil, 404},
		{`{"multi_last":["d"]}`, nil, 404},
	} {
		var a answer
		end, refused, err := testReader(t).LastOfEach(get(t, tc.body), &a)
		if err != nil || !slices.Equal(a.seqs, tc.want) || (refused != nil) != (tc.code != 0) || refused != nil && refused.Code != tc.code {
			t.Errorf("%s: %v, %+v, %v", tc.body, a.seqs, refused, err)
		}
		if refused == nil && !strings.HasPrefix(strings.Join(end, " "), HeaderNumPending) {
			t.Errorf("%s: it ends with %q", tc.body, end)
		}
	}
	r := testReader(t)
	for i := range maxSubjects {
		if _, err := r.Store.(*memstore.Store).Append(storage.Message{Subject: fmt.Sprint("s", i), Time: 10}); err != nil {
			t.Fatal(err)
		}
	}
	if _, refused, err := r.LastOfEach(get(t, `{"multi_last":["*"]}`), new(answer)); refused != statusTooMany || err != nil {
		t.Errorf("of too many subjects: %+v, %v", refused, err)
	}
}
