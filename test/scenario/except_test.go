package scenario_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simfs"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// exceptEdit is a configuration of exports. For each of sensorSubjects it names the hub's stream that gets new
// messages, and the one that gets the backlog of the previous configuration.
type exceptEdit struct{ exports, targets, backlog string }

var sensorSubjects = []string{"plant.temp", "plant.vib.x", "plant.vib.y", "plant.air.x"}

var exceptEdits = []exceptEdit{
	{`{subjects: "plant.>", to: A}`, "AAAA", "AAAA"},
	{`{subjects: "plant.>", except: "plant.vib.>", to: A}, {subjects: "plant.vib.>", to: B}`, "ABBA", "AAAA"},
	{`{subjects: "plant.*.x", to: B}, {subjects: "plant.>", except: "plant.*.x", to: A}`, "ABAB", "ABBA"},
	{`{subjects: "plant.*.x", to: A}, {subjects: "plant.>", except: "plant.*.x", to: B}`, "BABA", "ABAB"},
	{`{subjects: "plant.>", to: A}`, "AAAA", "AAAA"},
	{`{subjects: "plant.>", except: "plant.vib.>", to: A}, {subjects: "plant.vib.>", to: C, reduce: changes}`, "ACCA", "ACCA"},
	{`{subjects: "plant.>", to: A}`, "AAAA", "AAAA"},
	{`{subjects: "plant.>", except: "plant.vib.>", to: D, reduce: changes}, {subjects: "plant.vib.>", to: B}`, "DBBD", "DBBD"},
}

// sensors publishes numbered messages, and counts the acknowledgements of each.
type sensors struct {
	*guardedPlant
	targets []string // for each message, the streams that may get it

	mu   sync.Mutex
	acks map[string]int
}

const (
	sensorPause = 2 * time.Millisecond
	syncTime    = 10 * time.Millisecond
)

// publish sends messages for as long as more says so, without waiting for their acknowledgements.
func (s *sensors) publish(nc *nats.Conn, more func(sent int) bool, under ...string) {
	for sent := 0; more(sent); sent++ {
		n, targets := len(s.targets), ""
		i := n % len(sensorSubjects)
		for _, streams := range under {
			targets += streams[i : i+1]
		}
		s.targets = append(s.targets, targets)
		s.Must("publish", nc.PublishRequest(sensorSubjects[i], fmt.Sprint("ack.", n), fmt.Append(nil, n)))
		time.Sleep(sensorPause)
	}
}

func (s *sensors) connect() *nats.Conn {
	nc := s.Connect(s.edge, nats.NoReconnect())
	_, err := nc.Subscribe("ack.*", func(m *nats.Msg) {
		var ack nats.PubAck
		if json.Unmarshal(m.Data, &ack) == nil && ack.Sequence > 0 {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.acks[strings.TrimPrefix(m.Subject, "ack.")]++
		}
	})
	s.Must("subscribe", err)
	return nc
}

// edit changes the exports of an edge with a backlog, while messages arrive. If that takes longer than
// patience, it calls end and restarts the edge.
func (s *sensors) edit(to exceptEdit, patience time.Duration, end func()) (interrupted bool) {
	few := func(sent int) bool { return sent < 2*len(sensorSubjects) }
	s.Cut(s.edge, s.hub)
	time.Sleep(time.Minute) // the link breaks
	nc := s.connect()
	s.publish(nc, few, to.backlog)
	s.Must("flush", nc.Flush())
	s.edge.Configure("exports: ["+to.exports+"]", "")
	heal := s.edge.Disk.Logs.Inject(simfs.Fault{Op: simfs.OpSync, Times: -1, Delay: syncTime})
	reloaded, began := make(chan error, 1), time.Now()
	go func() { reloaded <- s.edge.Reload() }()
	s.publish(nc, func(int) bool { return len(reloaded) == 0 && time.Since(began) < patience }, to.backlog, to.targets)
	if interrupted = len(reloaded) == 0; interrupted {
		end()
		<-reloaded
		s.edge.Start()
		nc = s.connect()
	} else {
		heal()
		s.Must("reload", <-reloaded)
	}
	s.publish(nc, few, to.targets)
	s.Must("flush", nc.Flush())
	s.Net.Heal()
	s.awaitDelivery()
	nc.Close()
	return interrupted
}

// awaitDelivery waits until the edge has no backlog and no alarm.
func (p *guardedPlant) awaitDelivery() {
	p.T.Helper()
	p.Await("delivery", func() error {
		time.Sleep(5 * time.Second)
		st, err := p.edge.Status()
		if err != nil || len(st.Troubles()) > 0 || !st.Hub.Connected {
			return errors.Join(err, fmt.Errorf("the edge has %v", st.Troubles()))
		}
		for _, x := range st.Hub.Exports {
			if x.LagMsgs > 0 || x.Lost() > 0 {
				return fmt.Errorf("%+v", x)
			}
		}
		return nil
	})
}

// messages returns what a stream of the hub has.
func (p *guardedPlant) messages(stream string) (list []*nats.RawStreamMsg) {
	info, err := p.office.StreamInfo(stream)
	p.Must("find "+stream, err)
	for seq := range info.State.LastSeq {
		m, err := p.office.GetMsg(stream, seq+1)
		p.Must("read "+stream, err)
		list = append(list, m)
	}
	return list
}

// check compares the hub's streams with the acknowledgements. Only a kill may leave a message without one.
func (s *sensors) check(streams []string, killed bool) {
	arrived := map[string]string{}
	for _, stream := range streams {
		for _, m := range s.messages(stream) {
			arrived[string(m.Data)] += stream
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, targets := range s.targets {
		in, acks := arrived[fmt.Sprint(n)], s.acks[fmt.Sprint(n)]
		if len(in) > 1 || len(in) < acks || acks == 0 && !killed || !strings.Contains(targets, in) {
			s.T.Errorf("message %d has %d acknowledgements and is in %q, want one of %q", n, acks, in, targets)
		}
	}
}

// Each stage of an edit waits for a sync. Each run ends the edge one sync later, and the last one never.
func TestEditsOfExceptDeliverEachMessageOnce(t *testing.T) {
	streams := []string{"A", "B", "C", "D"}
	for stage, killed := 0, true; killed && !t.Failed(); stage += effort.Pick(2*stage+3, 1) {
		runGuardedPlant(t, "exports: ["+exceptEdits[0].exports+"]", registry.Rights{Streams: streams}, func(p *guardedPlant) {
			p.T.Log("stage", stage)
			s := &sensors{guardedPlant: p, acks: map[string]int{}}
			killed = false
			for i, to := range exceptEdits[1:] {
				end := []func(){p.edge.Kill, p.edge.PowerCut}[(stage+i)%2]
				killed = s.edit(to, time.Duration(stage)*syncTime+sensorPause, end) || killed
			}
			s.check(streams, killed)
		})
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func TestExceptedSubjectsAreFree(t *testing.T) {
	rights := registry.Rights{Exports: []plan.Export{
		{Subjects: []string{"plant.>"}, Except: []string{"plant.vib.>", "plant.debug"}, To: "PLANT"},
		{Subjects: []string{"plant.vib.>"}, To: "VIB"},
	}}
	runGuardedPlant(t, "mqtt { host: 0.0.0.0, port: 1883 }", rights, func(p *guardedPlant) {
		conn, err := p.edge.Dial(1883)
		p.Must("dial", err)
		device := mqtttest.Dial(p.T, conn, packet.V311, mqtttest.Connect{ClientID: "press"})
		for _, topic := range []string{"plant/debug", "plant/vib/x", "plant/temp"} {
			device.Publish(mqtttest.Message{Topic: topic, QoS: 1}) // waits for the acknowledgement
		}
		device.Disconnect()
		_, err = p.Connect(p.edge).Request("plant.debug", nil, time.Second)
		wantError(p.T, err, "no responders")
		if name, err := p.sensor.StreamNameBySubject("plant.vib.x"); name != "EXPORT_VIB" {
			p.T.Errorf("the subject leads to %q, %v", name, err)
		}
		p.awaitDelivery()
		for _, c := range []struct {
			at                 *scenario.Machine
			subject, want, not string
		}{
			{p.edge, "plant.debug", "leaves the subject out", "stores it"},
			{p.edge, "plant.debug", "no export takes it", "VIB"},
			{p.hub, "plant.vib.x", "stream VIB", "PLANT"},
		} {
			var paths json.RawMessage
			p.Must("why", c.at.Do(admin.WhyCommand, admin.WhyRequest{Subject: c.subject}, &paths))
			if got := string(paths); !strings.Contains(got, c.want) || strings.Contains(got, c.not) {
				p.T.Errorf("why %s at %s: %s", c.subject, c.at.Name, got)
			}
		}

		_, err = p.sensor.AddStream(&nats.StreamConfig{Name: "OWN", Subjects: []string{"plant.>"}})
		wantError(p.T, err, "no other stream can leave a part out")
		_, err = p.sensor.AddStream(&nats.StreamConfig{Name: "OWN", Subjects: []string{"plant.vib.>", "plant.debug"}})
		p.Must("store the exceptions", err)
		_, err = p.sensor.UpdateStream(&nats.StreamConfig{
			Name: "EXPORT_PLANT", Subjects: []string{"plant.>"}, MaxMsgs: 100, Metadata: map[string]string{"petiole.except": "plant.temp"},
		})
		p.Must("limit the capture stream", err)
		for _, subject := range []string{"plant.debug", "plant.vib.x", "plant.temp"} {
			_, err := p.sensor.Publish(subject, nil)
			p.Must("publish", err)
		}
		p.awaitDelivery()
		for stream, want := range map[string]string{"PLANT": "plant.temp", "VIB": "plant.vib.x"} {
			if got := p.messages(stream); len(got) != 2 || slices.ContainsFunc(got, func(m *nats.RawStreamMsg) bool { return m.Subject != want }) {
				p.T.Errorf("%s has %d messages, want two on %s", stream, len(got), want)
			}
		}
	})
}

const refusedExcept = "`except` works only in a stream that the edge creates"

func TestFileCannotExceptFromAUsersStream(t *testing.T) {
	runGuardedPlant(t, "exports: ["+exceptEdits[0].exports+"]", registry.Rights{Streams: []string{"A", "B"}}, func(p *guardedPlant) {
		own := &nats.StreamConfig{Name: "OWN", Subjects: []string{"plant.>"}, Retention: nats.InterestPolicy}
		_, err := p.sensor.AddStream(own)
		p.Must("create a stream", err)
		p.edge.Configure("exports: ["+exceptEdits[1].exports+"]", "")
		wantError(p.T, p.edge.Reload(), refusedExcept)
		p.edge.Stop()
		p.edge.Start()
		p.Await("the alarm", func() error {
			if st, err := p.edge.Status(); err != nil || !strings.Contains(fmt.Sprint(st.Troubles()), refusedExcept) {
				return fmt.Errorf("%v, %v", st.Troubles(), err)
			}
			return nil
		})
		p.measure(1, "1", 0)
		own.Subjects = []string{"other"}
		_, err = p.sensor.UpdateStream(own)
		p.Must("follow the remedy", err)
		p.awaitDelivery()
		p.measure(1, "2", 0)
		p.awaitDelivery()
		if got := p.messages("A"); len(got) != 2 {
			p.T.Errorf("the hub has %d messages", len(got))
		}
	})
}

func TestPlanCannotExceptFromAUsersStream(t *testing.T) {
	runGuardedPlant(t, "", plantExport("A", ""), func(p *guardedPlant) {
		_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "OWN", Subjects: []string{"plant.>"}})
		p.Must("create a stream", err)
		next := plantExport("B", "")
		next.Exports[0].Except = []string{"plant.debug"}
		p.awaitDelivery()
		p.Must("change the plan", p.hub.Set("plant", registry.Edit{Entries: next}))
		p.await("the refusal", func(e fleet.Edge, _ fleet.Ledger) bool {
			return e.Plan.State == plan.Refused && strings.Contains(e.Plan.Reason, refusedExcept)
		})
		p.Must("delete the stream", p.sensor.DeleteStream("OWN"))
		p.await("the plan", func(e fleet.Edge, _ fleet.Ledger) bool { return e.Plan.State == plan.Applied })
	})
}
