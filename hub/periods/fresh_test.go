package periods

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet/completeness"
)

func TestWaitForFreshMarks(t *testing.T) {
	for _, c := range []struct {
		edges, perSecond, readings int
		took                       time.Duration
	}{
		{edges: 2, perSecond: 2, readings: 3, took: time.Second},
		{edges: 2, readings: 13, took: freshWait},
		{edges: 2000, perSecond: 200, readings: 6, took: 10 * time.Second},
		{edges: 2000, perSecond: 1, readings: 11, took: maxFreshWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, readings := time.Now(), 0
			s := Service{Statements: func(_ context.Context, q completeness.Query) completeness.Answer {
				if readings++; !q.Fresh.Equal(began) {
					t.Fatalf("the edges are asked for %v", q.Fresh)
				}
				list := make([]completeness.Statement, c.edges)
				for i := range list {
					rest := completeness.Period{State: completeness.Waiting}
					if i < c.perSecond*int(time.Since(began).Seconds()) {
						rest.Since = began
					}
					list[i] = completeness.Statement{Edge: fmt.Sprint(i), Pending: []completeness.Finding{{Period: rest}}, Delay: completeness.Delay{Brief: true}}
				}
				return completeness.Answer{Statements: map[string][]completeness.Statement{"": list}}
			}}
			_, err := s.report(t.Context(), completeness.Request{Until: began.Add(time.Hour), Fresh: true})
			if took := time.Since(began); err != nil || took != c.took || readings != c.readings {
				t.Errorf("%+v: %d readings in %v (%v)", c, readings, took, err)
			}
		})
	}
}
