package sink

import (
	"testing"
	"time"
)

func TestOnlyRowsDateTheLastRow(t *testing.T) {
	p, second := progress{now: time.Now}, time.Unix(1, 0)
	for i, step := range []struct {
		rows uint64
		want time.Time
	}{{5, time.Time{}}, {6, second}, {6, second}} {
		pos := Position{
			Stream: "S", Time: time.Unix(int64(i), 0),
			Written: step.rows,
		}
		p.setPosition(&pos)
		if !p.lastRow.Equal(step.want) {
			t.Errorf("position %d: %v, want %v", i, p.lastRow, step.want)
		}
	}
}
