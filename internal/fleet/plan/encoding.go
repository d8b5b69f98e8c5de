package plan

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/rule"
)

// encoded is a plan as an edge gets it. A digest stands for its clients.
type encoded struct {
	Plan
	Clients string `json:"clients,omitempty"`
}

// Encode returns the plan as JSON. Equal plans give equal bytes. An edge also needs the encoded clients; see [Pack].
func (p *Plan) Encode() []byte {
	utc := encoded{*p, p.Clients.Digest()}
	utc.Changed = p.Changed.UTC()
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // keeps ">" readable
	_ = e.Encode(&utc)     // fails only for a year beyond 9999, which Decode refuses
	return bytes.TrimSpace(b.Bytes())
}

// Hash identifies the plan, including the time of its last change.
func (p *Plan) Hash() string { return HashOf(p.Encode()) }

// Same reports whether two plans differ at most in the time of their last change.
func (p *Plan) Same(other *Plan) bool {
	a, b := *p, *other
	a.Changed, b.Changed = time.Time{}, time.Time{}
	return bytes.Equal(a.Encode(), b.Encode())
}

// loginsMark follows the plan in the result of [Pack]. No JSON contains it.
var loginsMark = []byte("\n# logins\n")

// Pack joins an encoded plan and its encoded clients, so that an edge saves and applies both at once. clients is nil
// if none came beside the plan.
func Pack(plan, clients []byte) []byte {
	if clients == nil {
		return plan
	}
	return slices.Concat(plan, loginsMark, clients)
}

// Unpack undoes [Pack].
func Unpack(packed []byte) (plan, clients []byte) {
	plan, clients, _ = bytes.Cut(packed, loginsMark)
	return plan, clients
}

// Packed returns the plan with its clients and their hashes.
func (p *Plan) Packed() []byte { return Pack(p.Encode(), p.Clients.Encode()) }

// ErrTooNew reports a plan with a setting that this version does not know.
var ErrTooNew = errors.New("the plan has a setting that this version does not know; upgrade the edge")

var errTooLarge = fmt.Errorf("the plan is larger than %d KiB; use fewer entries with wildcards", MaxSize>>10)

// Decode parses and validates a packed plan from a peer or a file.
func Decode(packed []byte) (*Plan, error) {
	data, clients := Unpack(packed)
	if len(data) > MaxSize {
		return nil, errTooLarge
	}
	var e encoded
	if err := json.Unmarshal(data, &e); err != nil {
		return nil, fmt.Errorf("the plan is malformed: %w", err)
	}
	strict := json.NewDecoder(bytes.NewReader(data))
	strict.DisallowUnknownFields()
	if strict.Decode(new(encoded)) != nil {
		return nil, ErrTooNew
	}
	p := &e.Plan
	if year := p.Changed.UTC().Year(); year < 1 || year > 9999 {
		return nil, errors.New("the plan is malformed: its time is out of range")
	}
	err := p.Validate()
	if err == nil && e.Clients != "" {
		p.Clients, err = logins.Decode(clients, e.Clients)
	}
	switch {
	case errors.Is(err, rule.ErrTooNew), errors.Is(err, logins.ErrTooNew):
		return nil, ErrTooNew
	case err != nil:
		return nil, err
	}
	return p, nil
}
