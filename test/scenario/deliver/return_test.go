package deliver

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// replaceBy lets next join without a collection.
func (w *world) replaceBy(next *scenario.Machine) {
	token, err := w.hub.Replace("plant")
	w.Must("replace", err)
	w.useToken(next, token)
}

// useToken lets a computer join. A stopped one links at its next start.
func (w *world) useToken(m *scenario.Machine, token string) {
	if err := m.Join(token); m.Node() != nil || !errors.Is(err, admin.ErrNotRunning) {
		w.Must("join", err)
	}
	time.Sleep(10 * time.Second)
}

func (w *world) collect(end bool) {
	w.Must("collect", w.hub.Do(upkeep.CollectCommand, registry.CollectRequest{Edge: "plant", End: end}, &registry.Collected{}))
}

// command sends n commands, and gives the hub time to count them.
func (w *world) command(n int) {
	w.down.send(n)
	time.Sleep(time.Minute)
}

// lost checks how many commands the hub reports as lost.
func (w *world) lost(want uint64) {
	w.T.Helper()
	time.Sleep(time.Minute)
	var got uint64
	for _, c := range w.failing(w.hub) {
		if c.Code == health.ImportLost {
			got += c.Count
		}
	}
	if got != want {
		w.T.Errorf("the hub reports %d lost commands, want %d", got, want)
	}
}

func TestReturnedComputerRepeatsNoCommand(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		w.retain(w.hub, "plant/cmd/", "a=10 cleared=11 same=12")
		w.edge.Stop()
		next := w.Edge(withMQTT, "spare")
		w.replaceBy(next)
		w.command(2)
		w.retain(w.hub, "plant/cmd/", "a=13 a=14 cleared=")
		time.Sleep(2 * time.Minute)
		next.Stop()
		w.command(1)
		w.replaceBy(w.edge)
		w.command(1)
		w.replaceBy(w.edge) // no other computer was in between
		w.edge.Start()
		w.equal("the subscriber", heard(w.listen(w.edge, "cmd.>")), []int{14, 0, 4})
		w.retains(w.edge, "cmd/", "a=14 same=12")
		w.lost(1)
	})
}

func TestRejoinKeepsCommandsThatNoOtherComputerHad(t *testing.T) {
	for other, want := range map[string][]int{"none": {1, 2}, "never linked": {1, 2}, "beside a collection": {1}} {
		t.Run(other, func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.join(recipe())
				w.edge.Stop()
				w.command(1)
				switch next := w.Edge(withMQTT, "spare"); other {
				case "never linked":
					next.Stop()
					w.replaceBy(next)
				case "beside a collection":
					w.swap(next)
				}
				w.command(1)
				w.replaceBy(w.edge)
				w.edge.Start()
				w.equal("the subscriber", heard(w.listen(w.edge, "cmd.>")), want)
				w.lost(0)
			})
		})
	}
}

func TestSwapLosesOnlyWhatNeitherComputerDelivers(t *testing.T) {
	for _, fetches := range []bool{false, true} {
		t.Run(fmt.Sprint("fetches=", fetches), func(t *testing.T) {
			eachHub(t, func(w *world) {
				w.join(recipe())
				w.command(1)
				w.edge.Stop()
				w.retain(w.hub, "plant/cmd/", "a=10")
				w.command(1)
				next := w.Edge(withMQTT, "spare")
				next.Stop()
				w.swap(next)
				w.command(1) // after the join, but before the first link
				next.Start()
				time.Sleep(time.Minute)
				w.command(4)
				for _, m := range w.hubs {
					m.Stop()
					m.Start()
				}
				time.Sleep(3 * time.Minute)
				if fetches { // the commands wait there for a subscriber
					w.edge.Start()
					time.Sleep(time.Minute)
					w.edge.Stop()
				}
				w.collect(true)
				w.lost(2)
				w.shows(w.hub, health.ImportLost, "`hub tail CMD --seq 3-4 --subject 'plant.cmd.>'`")
			})
		})
	}
}

func TestRestoredOrRemovedMessagesAreNoLossOfTheOldComputer(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		w.edge.Stop()
		w.retain(w.hub, "plant/cmd/", "a=10")
		next := w.Edge(withMQTT, "spare")
		w.replaceBy(next)
		w.lost(0)

		w.swap(w.Edge(withMQTT, "third"))
		next.Stop()
		w.command(2)
		w.Must("purge", w.down.from.PurgeStream("CMD"))
		time.Sleep(time.Minute)
		w.collect(true)
		w.lost(0)
	})
}

func TestReplaceWarnsOfRemovedValues(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		w.retain(w.hub, "plant/cmd/", "a=1 b=2 b=3")
		for _, limit := range []int64{3, 2} {
			info, err := w.down.from.StreamInfo("CMD")
			w.Must("read the limits", err)
			info.Config.MaxMsgs, info.Config.Discard = limit, nats.DiscardOld
			_, err = w.down.from.UpdateStream(&info.Config)
			w.Must("limit", err)
			time.Sleep(time.Minute)
			request, response := &planning.InviteRequest{Name: "plant", Replace: true, Valid: time.Hour}, &planning.InviteResponse{}
			w.Must("replace", w.hub.Do(request.Command(), request, response))
			if strings.Contains(strings.Join(response.Warnings, " "), "retained values") != (limit == 2) {
				w.T.Errorf("with room for %d messages, the warnings are %q", limit, response.Warnings)
			}
		}
	})
}

func TestAlarmNamesTheOrdersThatASpareSkips(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		w.listen(w.edge, "cmd.>")
		w.command(1)
		time.Sleep(2 * time.Minute)
		w.edge.PowerCut()
		w.command(3)
		spare := w.Edge(withMQTT, "spare")
		machine := w.listen(spare, "cmd.>")
		w.replaceBy(spare)
		w.command(1)
		w.equal("the machine", heard(machine), []int{5})
		for _, m := range w.hubs {
			w.shows(m, health.ImportLost, "`hub tail CMD --seq 2-4 --subject 'plant.cmd.>'`")
			m.Stop()
			m.Start()
		}
		w.shows(w.hub, health.ImportLost, "without 3 messages; a new computer runs no old commands, so see those of the sequences 2 to 4")
	})
}
