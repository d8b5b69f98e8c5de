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

// trustKey is the name under which the state store holds the certificate fingerprints (pins) that
// hubs have announced.
const trustKey = "/hub certificates"

// Limits of what an edge remembers of its hubs.
const (
	maxPins    = 8  // pins from one hub
	maxHubs    = 8  // hubs that have announced pins
	maxRetired = 32 // pins that hubs no longer announce
)

// announced holds the pins that hubs have announced to an edge. It is immutable.
type announced struct {
	// Config is the digest of the configured pins. If these change, the pins learned from hubs are
	// discarded.
	Config [sha256.Size]byte `json:"config"`
	Hubs   [][]pin           `json:"hubs"`    // for each hub, the pins that it announced last; the most recently heard hub comes first
	Gone   []pin             `json:"retired"` // pins that their hub no longer announces
}

// with returns a copy of a that is updated with the pins that a hub has just announced.
func (a announced) with(pins []pin) announced {
	next := announced{Config: a.Config, Hubs: [][]pin{pins}, Gone: slices.Clone(a.Gone)}
	for _, old := range a.Hubs {
		if !slices.ContainsFunc(old, func(p pin) bool { return slices.Contains(pins, p) }) {
			next.Hubs = append(next.Hubs, old) // these pins belong to a different hub, so keep them
			continue
		}
		next.Gone = append(old[:len(old):len(old)], next.Gone...)
	}
	next.Gone = slices.DeleteFunc(next.Gone, func(p pin) bool { return slices.Contains(pins, p) })
	next.Gone = next.Gone[:min(len(next.Gone), maxRetired)]
	next.Hubs = next.Hubs[:min(len(next.Hubs), maxHubs)]
	return next
}

// trusted returns the announced and the configured pins, without the retired ones.
func (a announced) trusted(configured []pin) (all []pin) {
	for _, p := range slices.Concat(append(slices.Clone(a.Hubs), configured)...) {
		if !slices.Contains(a.Gone, p) && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all
}

// Trust holds the pins that an edge accepts: the configured ones, and those that hubs have
// announced.
type Trust struct {
	configured []pin
	states     export.StateStore

	mu      sync.Mutex
	learned announced
}

// NewTrust parses the configured pins, which are separated by spaces. It also loads the pins
// learned from hubs, if they were stored under the same configured pins.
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
		err = json.Unmarshal(b, &t.learned)
	}
	if err != nil {
		log.Warn("cannot read the hub's announced certificates; the edge learns them again when it connects", "error", err)
	}
	if err != nil || t.learned.Config != config {
		t.learned = announced{Config: config}
	}
	return t, nil
}

// parsePins parses space-separated fingerprints.
func parsePins(text string) (pins []pin, err error) {
	for one := range strings.FieldsSeq(text) {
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
	return t.learned.trusted(t.configured)
}

// Fingerprints returns the pins that the edge accepts now.
func (t *Trust) Fingerprints() []string { return fingerprints(t.pins()) }

func fingerprints(pins []pin) []string {
	names := make([]string, len(pins))
	for i, p := range pins {
		names[i] = p.String()
	}
	return names
}

// Learn stores the certificate fingerprints that a trusted hub has announced. They replace those
// that the same hub announced before.
func (t *Trust) Learn(data []byte) error {
	var pins []pin
	for ; len(data) >= sha256.Size && len(pins) < maxPins; data = data[sha256.Size:] {
		pins = append(pins, pin(data))
	}
	if len(pins) == 0 {
		return &frame.Error{Code: frame.CodeProtocol, Text: "an announcement without certificates"}
	}
	t.mu.Lock()
	if len(t.learned.Hubs) > 0 && slices.Equal(t.learned.Hubs[0], pins) {
		t.mu.Unlock()
		return nil
	}
	next := t.learned.with(pins)
	t.learned = next
	t.mu.Unlock()
	b, err := json.Marshal(next)
	if err == nil {
		err = t.states.Put(trustKey, b)
	}
	return err
}

// Client returns a copy of conf that accepts the current pins and lists them in the handshake.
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
	return &CertError{
		URL: url, Expected: strings.Join(fingerprints(pins), " or "), Actual: Fingerprint(leaf.Raw),
		Remedy: "if the hub's certificate was renewed on purpose, put its fingerprint (the hub logs it at start) into pinned, or get a new invitation with `hub edges replace` and join again; if not, another server answers at this address",
	}
}
