package jetstream_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/command"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/enginetest"
)

// A shorter keep applies to the messages that the hub has already. None goes before it ends, and an unsent one stays.
func TestShorterKeepAppliesAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		pauses     []time.Duration // after each delivery
		keep, left time.Duration   // the new keep, and how long the last delivered message then has
	}{
		"one delivery":    {[]time.Duration{0}, time.Minute, time.Minute},
		"an earlier one":  {[]time.Duration{time.Hour, 0, 0}, time.Minute, time.Minute},
		"an old delivery": {[]time.Duration{3 * time.Hour}, 4 * time.Hour, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				check := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				b, engine := enginetest.Start(t, jetstream.Options{Dir: t.TempDir()})
				defer enginetest.Stop(t, b, engine)
				nc, err := nats.Connect("", nats.InProcessServer(b))
				check(err)
				defer nc.Close()
				js, err := nc.JetStream()
				check(err)
				_, err = js.AddStream(&nats.StreamConfig{Name: "S"})
				check(err)
				for range len(c.pauses) + 1 {
					_, err = js.Publish("S", nil)
					check(err)
				}
				nc.Close()
				st, _ := engine.Stream("S")
				hold := command.Hold{To: "SALES", Rules: command.HoldFrees | command.HoldKeep(7*time.Hour)}
				for _, pause := range c.pauses {
					hold.Through++
					check(st.Hold(&hold))
					time.Sleep(pause)
				}
				hold.Rules = command.HoldFrees | command.HoldKeep(c.keep)
				check(st.Hold(&hold))
				time.Sleep(c.left - time.Second)
				if first := st.State().First; first > hold.Through {
					t.Errorf("the messages before %d have gone early", first)
				}
				time.Sleep(c.left / 4)
				if state := st.State(); state.Msgs != 1 || state.First != hold.Through+1 {
					t.Errorf("%d messages stay, from %d", state.Msgs, state.First)
				}
			})
		})
	}
}
