package requests

import (
	"math"
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

func TestSequences(t *testing.T) {
	spans := func() []storage.Span {
		return []storage.Span{{First: 2, Last: 4}, {First: 7, Last: 1 << 60}, {First: 1 << 61, Last: 1 << 62}}
	}
	for n, want := range map[uint64][]uint64{2: {2, 3}, 3: {2, 3, 4}, 5: {2, 3, 4, 7, 8}} {
		if got := sequences(spans(), n); !slices.Equal(got, want) {
			t.Errorf("%d of them: %v, want %v", n, got, want)
		}
	}
	if got := sequences(spans()[:1], 100); !slices.Equal(got, []uint64{2, 3, 4}) {
		t.Errorf("all: %v", got)
	}
}

func TestPage(t *testing.T) {
	list := []int{1, 2, 3, 4, 5}
	for _, tc := range []struct {
		offset, limit int
		want          []int
		from          int // the offset that the response must state
	}{
		{0, 3, []int{1, 2, 3}, 0},
		{3, 3, []int{4, 5}, 3},
		{5, 3, []int{}, 5},
		{math.MaxInt, 3, []int{}, 5},
		{math.MinInt, 3, []int{1, 2, 3}, 0},
	} {
		got, p := Page(list, tc.offset, tc.limit)
		if !slices.Equal(got, tc.want) || p != (api.Paged{Total: 5, Offset: tc.from, Limit: tc.limit}) {
			t.Errorf("from %d on: %v, %+v", tc.offset, got, p)
		}
	}
}

func TestSelects(t *testing.T) {
	bucket := &api.StreamConfig{Name: "KV_B", MaxMsgsPer: 1}
	orders := &api.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.*", "returns"}}
	for _, tc := range []struct {
		filter string
		cfg    *api.StreamConfig
		want   bool
	}{
		{"", orders, true},
		{"orders.1", orders, true},
		{"*.1", orders, true},
		{"returns", orders, true},
		{"returns.1", orders, false},
		{"orders..1", orders, false},
		{"$KV.B.key", bucket, true},
		{"$KV.C.key", bucket, false},
		{">", &api.StreamConfig{Name: "PLANT"}, false},
	} {
		if got := Selects(tc.filter, tc.cfg); got != tc.want {
			t.Errorf("%q selects %s: %t", tc.filter, tc.cfg.Name, got)
		}
	}
}

func TestState(t *testing.T) {
	for _, tc := range []struct {
		st    storage.State
		first uint64
	}{
		{storage.State{First: 1}, 0},
		{storage.State{First: 8, Last: 7}, 8},
		{storage.State{First: 3, Last: 5, Msgs: 2, Deleted: 1, FirstTime: 1e9}, 3},
	} {
		got := State(&tc.st, 2)
		if got.FirstSeq != tc.first || got.LastSeq != tc.st.Last || got.NumDeleted != int(tc.st.Deleted) || got.Consumers != 2 || got.FirstTime.IsZero() != (tc.st.FirstTime == 0) {
			t.Errorf("%+v: %+v", tc.st, got)
		}
	}
}
