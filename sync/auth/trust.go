package auth

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"petiole/sync/export"
	"petiole/sync/frame"
)

// trustKey is the place of what hubs have announced among the states of exports.
const trustKey = "/hub certificates"

// Limits of what an edge remembers of its hubs.
const (
	maxPins    = 8  // announced by one hub
	maxHubs    = 8  // that have announced some
	maxRetired = 32 // that hubs have announced, and do not any more
)

// announced is what hubs have said of their certificates to an edge that pins. It does not
// change.
type announced struct {
	// Config is the digest of the configured pins that it builds on. When somebody changes
	// those, what was announced before counts no more.
	Config [sha256.Size]byte `json:"config"`
	Hubs   [][]pin           `json:"hubs"`    // the latest of each hub, the newest first
	Gone   []pin             `json:"retired"` // certificates that their hub has given up
}

// with returns a after a hub has announced pins.
func (a announced) with(pins []pin) announced {
	next := announced{Config: a.Config, Hubs: [][]pin{pins}, Gone: slices.Clone(a.Gone)}
	for _, old := range a.Hubs {
		if !slices.ContainsFunc(old, func(p pin) bool { return slices.Contains(pins, p) }) {
			next.Hubs = append(next.Hubs, old) // another hub's
			continue
		}
		next.Gone = append(old[:len(old):len(old)], next.Gone...)
	}
	next.Gone = slices.DeleteFunc(next.Gone, func(p pin) bool { return slices.Contains(pins, p) })
	next.Gone = next.Gone[:min(len(next.Gone), maxRetired)]
	next.Hubs = next.Hubs[:min(len(next.Hubs), maxHubs)]
	return next
}

// trusted returns the pins that count beside configured ones, and of those.
func (a announced) trusted(configured []pin) (all []pin) {
	for _, p := range slices.Concat(append(slices.Clone(a.Hubs), configured)...) {
		if !slices.Contains(a.Gone, p) && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all
}

// Trust is which certificates of hubs an edge accepts that pins them.
type Trust struct {
	configured []pin
	states     export.StateStore

	mu    sync.Mutex
	heard announced
}

// NewTrust reads pins, with blanks between them, and what was announced to whoever had the same.
func NewTrust(pinned string, states export.StateStore, log *slog.Logger) (*Trust, error) {
	t := &Trust{states: states}
	var err error
	if t.configured, err = parsePins(pinned); err != nil {
		return nil, err
	}
	sum := sha256.New()
	for _, p := range t.configured {
		sum.Write(p[:])
	}
	config := [sha256.Size]byte(sum.Sum(nil))
	b, err := states.Get(trustKey)
	if err == nil && b != nil {
		err = json.Unmarshal(b, &t.heard)
	}
	if err != nil {
		log.Warn("what the hub has announced of its next certificate is lost; it will do so again", "error", err)
	}
	if err != nil || t.heard.Config != config {
		t.heard = announced{Config: config}
	}
	return t, nil
}

// parsePins reads fingerprints with blanks between them.
func parsePins(text string) (pins []pin, err error) {
	for _, one := range strings.Fields(text) {
		p, err := parsePin(one)
		if err != nil {
			return nil, fmt.Errorf("tls: %w", err)
		}
		pins = append(pins, p)
	}
	return pins, nil
}

func (t *Trust) pins() []pin {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heard.trusted(t.configured)
}

// Learn takes an announcement of a hub that is trusted, and keeps it.
func (t *Trust) Learn(data []byte) error {
	var pins []pin
	for ; len(data) >= sha256.Size && len(pins) < maxPins; data = data[sha256.Size:] {
		pins = append(pins, pin(data))
	}
	if len(pins) == 0 {
		return &frame.Error{Code: frame.CodeProtocol, Text: "an announcement without certificates"}
	}
	t.mu.Lock()
	if len(t.heard.Hubs) > 0 && slices.Equal(t.heard.Hubs[0], pins) {
		t.mu.Unlock()
		return nil
	}
	next := t.heard.with(pins)
	t.heard = next
	t.mu.Unlock()
	b, err := json.Marshal(next)
	if err == nil {
		err = t.states.Put(trustKey, b)
	}
	return err
}

// Client has an edge's TLS accept what is trusted at the moment, and say so.
func (t *Trust) Client(conf *tls.Config, url string) *tls.Config {
	conf = conf.Clone()
	pins := t.pins()
	conf.NextProtos = slices.Clone(conf.NextProtos)
	for _, p := range pins[:min(len(pins), maxPins)] {
		conf.NextProtos = append(conf.NextProtos, trustPrefix+p.hint())
	}
	conf.VerifyConnection = func(cs tls.ConnectionState) error { return checkPins(pins, url, cs) }
	return conf
}

func checkPins(pins []pin, url string, cs tls.ConnectionState) error {
	leaf := cs.PeerCertificates[0]
	if slices.Contains(pins, sha256.Sum256(leaf.Raw)) {
		return nil
	}
	names := make([]string, len(pins))
	for i, p := range pins {
		names[i] = p.String()
	}
	return &CertError{
		URL: url, Expected: strings.Join(names, " or "), Actual: Fingerprint(leaf.Raw),
		Remedy: "if the hub's certificate was renewed on purpose, put its fingerprint (the hub logs it at start) into pinned, or have this edge invited anew with `hub edges replace` and join again; if not, somebody else answers at this address",
	}
}
