package imports

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

func TestBudgetStopsImports(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.session.Load().Window().SetLimits(priority.Limits{Stopped: priority.SetOf(transport.UrgencyBulk, transport.UrgencyBulkLow)})
		time.Sleep(time.Second)
		r.publish("s.a=1")
		time.Sleep(time.Minute)
		if st := r.edgeFeeds.Status()[0]; st.Messages != 0 || st.Paused != fleet.Exhausted || st.Error != "" {
			t.Errorf("beyond the budget: %+v", st)
		}
		r.edgeFeeds.Set(&plan.Settings{Imports: []plan.Import{{Stream: "S", Priority: plan.High}}})
		r.expect("S", "1=1")

		r.imports("S")
		time.Sleep(time.Second)
		r.publish("s.a=2")
		time.Sleep(time.Minute)
		r.expect("S", "1=1")
		r.session.Load().Window().SetLimits(priority.Limits{})
		r.expect("S", "1=1 2=2")
		r.await(Current, "")
	})
}

// A message that the hub removes during the pause does not arrive after it.
func TestPauseKeepsNoMessages(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		s := r.stream(natsjs.StreamConfig{})
		r.imports("S")
		r.connect()
		r.await(Current, "")
		got := must(r.edge.nc.SubscribeSync("till"))
		must(r.edge.js.CreatePushConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "till", DeliverSubject: "till", AckPolicy: natsjs.AckNonePolicy}))
		r.session.Load().Window().SetLimits(priority.Limits{Stopped: priority.SetOf(transport.UrgencyBulk)})
		time.Sleep(time.Second)
		r.publish("s.a=1")
		time.Sleep(time.Second)
		check(s.Purge(r.ctx))
		r.publish("s.a=2")
		r.session.Load().Window().SetLimits(priority.Limits{})
		if m := must(got.NextMsg(time.Minute)); string(m.Data) != "2" {
			t.Errorf("the consumer gets %q", m.Data)
		}
	})
}

func TestImportIsBehindWhileALargeMessageArrives(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.imports("S")
		r.connect()
		r.await(Current, "")
		r.session.Load().Window().SetLimits(priority.Limits{Rate: 2000})
		time.Sleep(time.Minute)
		data, published := make([]byte, 100_000), time.Now()
		rand.Read(data)
		must(r.hub.js.Publish(r.ctx, "s.a", data))
		time.Sleep(20 * time.Second)
		if st := r.edgeFeeds.Status()[0]; st.State != Behind || st.Messages != 0 || st.CurrentAt.Sub(published).Abs() > time.Second {
			t.Errorf("20 s after the publish at %v: %+v", published, st)
		}
		r.await(Current, "")
	})
}

// A message that does not fit the budget pauses only its own import.
func TestTooLargePausesOneImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "T", Subjects: []string{"t.>"}}))
		r.permit("S", "T")
		r.imports("S", "T")
		r.connect()
		r.await(Current, "")
		w := r.session.Load().Window()
		w.SetLeft(100_000)
		w.SetLimits(priority.Limits{Allowance: 60_000})
		time.Sleep(time.Second)
		data := make([]byte, 200_000)
		rand.Read(data)
		must(r.hub.js.Publish(r.ctx, "s.a", data))
		time.Sleep(time.Second)
		if st := r.edgeFeeds.Status(); st[0].Paused != fleet.TooLarge || st[1].Paused != "" || st[1].State != Current {
			t.Errorf("%+v", st)
		}
	})
}

// Refused imports cost next to nothing beyond the budget, and recover when it is raised.
func TestRefusedImportsKeepTheBudget(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.permit()
		r.imports("S", "T", "U")
		r.connect()
		time.Sleep(time.Minute)
		w := r.session.Load().Window()
		w.SetLimits(priority.Limits{Stopped: priority.SetOf(transport.UrgencyBulk)})
		requests := func() uint64 {
			_, l, _ := r.edgeFeeds.state()
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.lastID
		}
		before := requests()
		time.Sleep(stoppedRetry + time.Minute)
		if n, st := requests()-before, r.edgeFeeds.Status()[0]; n != 2 || st.Error == "" {
			t.Errorf("%d requests; the status is %+v", n, st)
		}
		r.permit("S")
		r.publish("s.a=1")
		w.SetLimits(priority.Limits{})
		r.expect("S", "1=1")
	})
}

// A mirror says that the budget pauses it, also if it starts during the pause.
func TestPausedMirrorSaysSo(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.imports()
		r.connect()
		mirror := func(name string) {
			origin := &natsjs.StreamSource{Name: "S", External: &natsjs.ExternalStream{APIPrefix: api.HubAPIPrefix}}
			must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: name, Mirror: origin}))
		}
		mirror("EARLY")
		r.expect("EARLY", "1=1")
		for _, stopped := range []priority.Set{priority.SetOf(transport.UrgencyBulk), 0} {
			r.session.Load().Window().SetLimits(priority.Limits{Stopped: stopped})
			mirror("LATE")
			time.Sleep(time.Minute)
			for _, name := range []string{"EARLY", "LATE"} {
				info := string(must(r.edge.nc.Request("$JS.API.STREAM.INFO."+name, nil, time.Second)).Data)
				if strings.Contains(info, fleet.Exhausted) != (stopped != 0) {
					t.Errorf("stopped %v: %s", stopped, info)
				}
			}
		}
	})
}
