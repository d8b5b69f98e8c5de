package httpapi

import (
	"errors"
	"strings"
	"testing"
)

func TestLargeBodiesShareABudget(t *testing.T) {
	const limit = 100 << 10
	var budget Budget
	var meters []*meter
	for _, c := range []struct {
		size int
		want error
	}{
		{freeBytes + limit, nil},
		{freeBytes + 1, errBusy},
		{freeBytes, nil},
	} {
		m := &meter{budget: &budget, limit: limit}
		meters = append(meters, m)
		if _, err := m.readAll(strings.NewReader(strings.Repeat("x", c.size)), 1<<20); !errors.Is(err, c.want) {
			t.Errorf("%d bytes: got %v, want %v", c.size, err, c.want)
		}
	}
	for _, m := range meters {
		m.release()
	}
	if used := budget.used.Load(); used != 0 {
		t.Errorf("%d bytes stay in use", used)
	}
}
