package imports

import (
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
)

func TestSchedule(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a")
		opens := time.Now().Truncate(time.Minute).Add(3 * time.Minute)
		schedule := plan.Schedule(opens.Format("15:04-") + opens.Add(time.Minute).Format("15:04"))
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", Schedule: schedule}}})
		time.Sleep(time.Second)
		for _, step := range []struct {
			at       time.Duration // after the schedule opens
			messages uint64        // at the edge, after the hub has got one more
			paused   bool
		}{{-time.Minute, 1, true}, {time.Second, 3, false}, {time.Minute + time.Second, 3, true}, {5 * time.Minute, 3, true}} {
			time.Sleep(time.Until(opens.Add(step.at)))
			r.publish("s.a")
			time.Sleep(time.Second)
			if st := r.edgeFeeds.Status()[0]; st.Messages != step.messages || (st.Paused != "") != step.paused || st.Error != "" {
				t.Errorf("%v after the schedule opens: %+v", step.at, st)
			}
		}
	})
}
