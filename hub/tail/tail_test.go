package tail

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
)

// model has the sequences up to stored, and none from there to last. Odd ones are york's. A read takes 1 ms.
type model struct {
	stored, last uint64
	payload      []byte
}

func (s model) info(context.Context) (*api.StreamInfo, error) {
	return &api.StreamInfo{State: api.StreamState{LastSeq: s.last}}, nil
}

func (s model) next(_ context.Context, seq uint64) (*api.StoredMsg, error) {
	time.Sleep(time.Millisecond)
	if seq > s.stored {
		return nil, nil
	}
	header := fmt.Appendf(nil, "NATS/1.0\r\nPetiole-Edge: %s\r\n\r\n", []string{"leeds", "york"}[seq%2])
	return &api.StoredMsg{Sequence: seq, Header: header, Data: s.payload}, nil
}

func TestRead(t *testing.T) {
	five, large := model{stored: 5, last: 5}, model{stored: 1e9, last: 1e12}
	for name, c := range map[string]struct {
		stream model
		q      Request
		want   []uint64
		more   bool
		note   string
	}{
		"empty":       {q: Request{Lines: 3}},
		"no lines":    {stream: five},
		"fewer":       {stream: five, q: Request{Lines: 10}, want: []uint64{1, 2, 3, 4, 5}},
		"edge":        {stream: five, q: Request{Lines: 2, Edge: "y*"}, want: []uint64{3, 5}},
		"far back":    {stream: large, q: Request{Lines: 2}, want: []uint64{1e9 - 1, 1e9}},
		"absent edge": {stream: large, q: Request{Lines: 2, Edge: "bath"}, note: "has stopped"},
		"full page":   {stream: model{5, 5, make([]byte, pageBytes)}, q: Request{Lines: 2}, want: []uint64{4}, more: true},
		"range":       {stream: five, q: Request{Lines: 10, First: 2, Last: 3}, want: []uint64{2, 3}},
		"long range":  {stream: five, q: Request{First: 5, Last: math.MaxUint64}, want: []uint64{5}},
		"later range": {stream: five, q: Request{First: 8, Last: 9}},
		"next page":   {stream: five, q: Request{From: &Cursor{Next: 2, Last: 3}}, want: []uint64{2, 3}},
		"follow":      {stream: five, q: Request{From: &Cursor{Next: 4, Last: 3}}, want: []uint64{4, 5}},
		"restored":    {stream: five, q: Request{Lines: 1, From: &Cursor{Next: 9, Last: 8}}, want: []uint64{5}, note: "restored"},
		"recreated":   {stream: five, q: Request{From: &Cursor{Created: time.Unix(1, 0), Next: 1}}, note: "recreated"},
	} {
		synctest.Test(t, func(t *testing.T) {
			page, err := read(t.Context(), c.stream, c.q)
			var got []uint64
			for _, m := range page.Messages {
				got = append(got, m.Seq)
			}
			if err != nil || !slices.Equal(got, c.want) || page.Cursor.Done() == c.more {
				t.Errorf("%s: got %v, %+v, %v; want %v", name, got, page.Cursor, err, c.want)
			}
			if notes := strings.Join(page.Notes, "\n"); !strings.Contains(notes, c.note) || c.note == "" && notes != "" {
				t.Errorf("%s: notes %q, want %q", name, notes, c.note)
			}
		})
	}
}
