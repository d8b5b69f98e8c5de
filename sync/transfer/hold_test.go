package transfer

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/storage"
	"petiole/sync/export"
)

// recordingHolder is a fake stream that records the updates of its hold. During the first update it
// calls the function in its field meanwhile.
type recordingHolder struct {
	export.Holder
	meanwhile func()
	told      []uint64
}

func (h *recordingHolder) Refuses(bool) bool { return true }

func (h *recordingHolder) Confirm(x *export.Hold) error {
	h.meanwhile()
	return h.Hold(x)
}

func (h *recordingHolder) Hold(x *export.Hold) error {
	h.told = append(h.told, x.Through)
	return nil
}

// If a new hub lacks messages that the previous hub had, the stream must end up with the new hub's
// lower position, even if the two updates race. Otherwise the stream would remove messages that the
// new hub lacks.
func TestHubThatLacksHasTheLastWord(t *testing.T) {
	h, second := new(recordingHolder), make(chan error, 1)
	x := &exporter{sender: &Sender{}, through: 100, held: holdState{holder: h}}
	h.meanwhile = func() {
		x.mu.Lock()
		x.through = 7
		x.mu.Unlock()
		ended := make(chan struct{})
		go func() {
			second <- x.confirm()
			close(ended)
		}()
		select {
		case <-ended: // the second update has overtaken the first
		case <-time.After(20 * time.Millisecond):
		}
	}
	if err := x.confirm(); err != nil {
		t.Error(err)
	}
	if err := <-second; err != nil {
		t.Error(err)
	}
	if !slices.Equal(h.told, []uint64{100, 7}) {
		t.Errorf("the stream has heard %v", h.told)
	}
}

// The edge warns if the hub has lost messages that the edge no longer has either, with or without a
// subject filter.
func TestHubLacksWhatIsGone(t *testing.T) {
	log, src := new(bytes.Buffer), fixedSource{state: storage.State{Msgs: 5, First: 6, Last: 10}}
	x := &exporter{sender: &Sender{log: slog.New(slog.NewTextHandler(log, nil))}, src: src, through: 5}
	for _, through := range []uint64{5, 2} {
		x.through, x.held = through, holdState{holder: new(recordingHolder), hold: export.Hold{Through: 8}}
		if err := x.confirm(); err != nil {
			t.Fatal(err)
		}
		if told := strings.Contains(log.String(), "hub_has=2 had=8 first_here=6"); told != (through == 2) || through == 5 && log.Len() > 0 {
			t.Errorf("the hub has %d: %s", through, log)
		}
	}
}

// fixedSource is a stream of which only the state is known.
type fixedSource struct {
	export.Source
	state storage.State
}

func (s fixedSource) DurableState() storage.State { return s.state }
