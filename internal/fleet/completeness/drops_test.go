package completeness

import (
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
)

func TestDropsAreNoted(t *testing.T) {
	at := func(hours float64) time.Time { return start.Add(time.Duration(hours * float64(time.Hour))) }
	want := func(s *shop, within, want Interval) {
		s.t.Helper()
		if got := DropsWithin([]Statement{s.Statement()}, within); got != want {
			s.t.Fatalf("within %v: got %v, want %v", within, got, want)
		}
	}
	scenario(t, "each day keeps its own", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		key := unstored.Key{Subject: "typo", Cause: unstored.Denied, Acknowledged: true}
		pc.Unstored = []unstored.Entry{unstored.One(key, "till", at(1.5))}
		s.step("complete 2 waiting")
		s.now = at(49)
		s.step("complete 50 waiting")
		pc.Unstored[0].Last = at(50.5)
		s.step("complete 51 waiting")
		pc.Unstored = nil
		s.step("complete 52 waiting")
		want(s, Interval{start, at(24)}, Interval{at(1.5), at(1.5).Add(time.Second)})
		want(s, Interval{at(24), at(48)}, Interval{})
		want(s, Interval{at(48), at(72)}, Interval{at(50), at(50.5).Add(time.Second)})
		s.wantAlarm(false)
	})
	scenario(t, "only a publisher's acknowledged messages count", func(s *shop, pc *computer) {
		pc.Unstored = []unstored.Entry{
			unstored.One(unstored.Key{Cause: unstored.Denied}, "", s.now),
			unstored.One(unstored.Key{Cause: unstored.NoStream, Acknowledged: true}, "", s.now),
		}
		pc.MQTTLoss = &fleet.MQTTLoss{Msgs: 1, Last: s.now, Cause: "queue_full"}
		s.step("complete 1 waiting")
		want(s, Interval{}, Interval{})
		pc.MQTTLoss = &fleet.MQTTLoss{Msgs: 2, Last: s.now, Cause: "denied"} // all that an edge of 0.7 reports
		s.step("complete 2 waiting")
		want(s, Interval{}, Interval{at(1), at(1).Add(time.Second)})
	})
	t.Run("a full list forgets none", func(t *testing.T) {
		s := newShop(t)
		for i := range 2 * maxDrops {
			s.addDrops(Interval{at(float64(i * 24)), at(float64(i*24 + 1))})
		}
		for i := range 2 * maxDrops {
			v := Interval{at(float64(i * 24)), at(float64(i*24 + 1))}
			want(s, v, v)
		}
		if len(s.Drops) != maxDrops {
			t.Errorf("%d entries", len(s.Drops))
		}
	})
}
