package sender

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestTableStaysSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		connected, _ := table.Usage(ID{User: "stays"})
		for i := range maxSenders + 100 {
			_, release := table.Usage(ID{Client: strconv.Itoa(i)})
			release()
		}
		if n := len(table.usages.entries); n != maxSenders+1 {
			t.Errorf("ever new names give %d entries", n)
		}
		time.Sleep(time.Minute + time.Second)
		if again, _ := table.Usage(ID{User: "stays"}); again != connected || len(table.usages.entries) != 1 {
			t.Errorf("%d entries are left", len(table.usages.entries))
		}
	})
}

func TestUsageCoversTheLastMinute(t *testing.T) {
	var u Usage
	want := func(second int, f Figures) {
		t.Helper()
		if got := u.report(ID{}, time.Duration(second)*time.Second).Figures; got != f {
			t.Errorf("got %+v, want %+v", got, f)
		}
	}
	u.Add(time.Second, 1, 10)
	u.Add(31*time.Second, 2, 20)
	u.AddPaused(32*time.Second, 1)
	want(59, Figures{3, 30, 27 * time.Second})
	want(61, Figures{2, 20, 29 * time.Second})
	want(604, Figures{0, 0, 59 * time.Second})
	u.AddPaused(604*time.Second, -1)
	want(664, Figures{})
}
