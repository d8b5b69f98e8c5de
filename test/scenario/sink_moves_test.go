package scenario_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/node/ops/storagetool"
	"petiole/test/scenario"
)

// move backs up the store of a program that is down, and restores it.
func move(s *scenario.Site, m *scenario.Machine) {
	m.EditStore(func(dir string) {
		backup := filepath.Join(s.T.TempDir(), "backup")
		store, err := storagetool.Open(dir)
		s.Must("open the store", err)
		_, err = store.Backup(s.T.Context(), backup, storagetool.BackupOptions{Directory: true})
		s.Must("back up", err)
		s.Must("close the store", store.Close())
		s.Must("remove the store", os.RemoveAll(dir))
		_, err = storagetool.Restore(s.T.Context(), backup, dir, storagetool.RestoreOptions{})
		s.Must("restore", err)
	})
}

func TestSinkTellsAMoveFromARestore(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hub := s.Hubs(a.settings("1s"), "hub")[0]
		sell := func(rows int) {
			time.Sleep(time.Minute)
			hub.Start()
			openOffice(s, hub, 1).publish(1, "1")
			a.await("the rows", map[string]int{"1": rows})
		}
		sell(1)
		hub.Stop()
		move(s, hub)
		sell(2)
		wantCheck(s, hub, "")

		backup, err := hub.Backup()
		s.Must("back up the running hub", err)
		hub.Kill()
		hub.Restore(backup)
		sell(3)
		wantCheck(s, hub, "a possible gap")
	})
}

func TestSinkTakesNoRestartOfAnOriginForARestore(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		a := newArchive(s)
		hubs := s.Hubs(a.settings("1s"), "a", "b", "c")
		o := openOffice(s, hubs[0], 3)
		_, err := o.UpdateStream(&nats.StreamConfig{Name: "SALES", Replicas: 3, Sources: []*nats.StreamSource{{Name: "SHOPS"}}})
		s.Must("add a source", err)
		o.add(nats.StreamConfig{Name: "SHOPS", Subjects: []string{"office"}, Replicas: 3})
		o.publish(1, "1")
		for i, hub := range hubs {
			time.Sleep(5 * time.Second)
			hub.Stop()
			hub.Start()
			time.Sleep(20 * time.Second)
			o.JetStreamContext, err = s.Connect(hub).JetStream()
			s.Must("open the office again", err)
			o.publish(1, "1")
			a.await("the rows", map[string]int{"1": i + 2})
		}
		wantCheck(s, writerOf(s, hubs), "")
	})
}
