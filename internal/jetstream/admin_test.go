package jetstream

import (
	"errors"
	"math"
	"path/filepath"
	"syscall"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// The server's and the account's storage limits count the max_bytes of every stream, however large
// the value is, and even while the stream is offline.
func TestReservations(t *testing.T) {
	for name, c := range map[string]struct {
		server  int64
		account AccountLimits
		want    *api.Error
	}{
		"server":  {server: 1000, want: api.ErrStorageResourcesExceeded},
		"account": {account: AccountLimits{MaxStore: 1000}, want: api.ErrStorageResourcesExceeded},
		"streams": {account: AccountLimits{MaxStreams: 1}, want: api.ErrMaximumStreamsLimit},
	} {
		t.Run(name, func(t *testing.T) {
			release := make(chan struct{})
			defer close(release)
			n := startNode(t, t.TempDir(), func(o *Options) {
				o.MaxStore, o.Accounts = c.server, map[string]AccountLimits{"A": c.account}
				o.salvage = func(string) (msgstore.RepairReport, error) {
					<-release
					return msgstore.RepairReport{}, syscall.EIO
				}
			})
			refused := func(name string, size int64) {
				t.Helper()
				s, err := n.e.EnsureStreamOf("A", api.StreamConfig{Name: name, MaxBytes: size})
				if !errors.Is(err, c.want) {
					t.Errorf("%s: %v, want %v", name, err, c.want)
				}
				if s != nil {
					_ = s.Delete() // delete the wrongly created stream, so that it does not affect the next case
				}
			}
			s := must(n.e.EnsureStreamOf("A", api.StreamConfig{Name: "S", MaxBytes: 600}))
			refused("HUGE", math.MaxInt64)
			n.e.repairer.takeOffline(s.replica, &storage.CorruptError{Reason: "test"})
			refused("BESIDE_OFFLINE", 600)
		})
	}
}

// A purge that a repair interrupts does not fail with "stream not found".
func TestInterruptedByRepair(t *testing.T) {
	n := startNode(t, t.TempDir())
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "S"}))
	n.e.repairer.takeOffline(s.replica, &storage.CorruptError{Reason: "test"})
	n.awaitRepair("S", nil)
	if err := n.e.admin.interruption(s); !errors.Is(err, api.ErrClusterNotAvail) {
		t.Errorf("after the repair: %v", err)
	}
	if err := s.Delete(); err != nil {
		t.Fatal(err)
	}
	must(n.e.EnsureStream(api.StreamConfig{Name: "S"}))
	if err := n.e.admin.interruption(s); !errors.Is(err, api.ErrStreamNotFound) {
		t.Errorf("after the deletion: %v", err)
	}
}

// A link that has not closed in time may outlive the engine, whose directory the next one may use by then.
func TestClosedEngineCreatesNoFiles(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	if err := n.e.Close(); err != nil {
		t.Fatal(err)
	}
	err := n.e.Importer().Build(n.e.o.Account.Name(), api.ImportConfig("JOBS", "jobs.>", &api.StreamConfig{}))
	files, _ := filepath.Glob(filepath.Join(dir, "streams", "*"))
	if !errors.Is(err, ErrClosed) || len(files) > 0 {
		t.Errorf("the error is %v, and the store has %v", err, files)
	}
}
