package invite

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
)

// Welcome is the hub's response to an edge that joins.
type Welcome struct {
	Name    string    `json:"name"` // the edge's name at the hub
	Exports []Export  `json:"exports,omitempty"`
	Time    time.Time `json:"time"` // the time by the hub's clock
	// Plan holds the encoded settings that the hub gives the edge, which include Exports.
	Plan string `json:"plan,omitempty"`
	// Clients holds the plan's encoded clients, with the hashes of their passwords.
	Clients []byte `json:"clients,omitempty"`
	// NameToken is what the hub puts for {name}, if the edge's rights use it.
	NameToken string `json:"name_token,omitempty"`

	// NoResend says that the edge leaves out what a former hub has. It is no part of the hub's answer.
	NoResend bool `json:"-"`
}

// Export is an export that an invitation configures.
type Export = plan.Export

// ErrExport reports a text that is not a valid export.
var ErrExport = errors.New(`it has to be SUBJECTS=STREAM, such as "pos.>=SALES", or STREAM, or EDGE_STREAM=HUB_STREAM; put it in quotes, or the shell treats > as a redirection`)

// ParseExport parses "pos.>,stock.*=SALES", "READINGS=PLANT_READINGS" or "READINGS". The part
// before "=" is taken as subjects if it has a dot or a wildcard, and otherwise as a stream's name.
// In "topic iotgateway=KEP" it is an MQTT topic filter, which ends at the last "=".
func ParseExport(text string) (Export, error) {
	if at := strings.LastIndexByte(text, '='); strings.HasPrefix(text, input.TopicMark) && at > len(input.TopicMark) && at < len(text)-1 {
		subjects, err := input.TopicSubjects(text[len(input.TopicMark):at])
		return Export{Subjects: subjects, To: text[at+1:]}, err
	}
	from, to, two := strings.Cut(text, "=")
	list := strings.FieldsFunc(from, func(r rune) bool { return r == ',' || r == ' ' })
	subjects := strings.ContainsAny(from, ".*>") || len(list) > 1
	if len(list) == 0 || two && to == "" || subjects && !two {
		return Export{}, fmt.Errorf("%q: %w", text, ErrExport)
	}
	if subjects {
		return Export{Subjects: list, To: to}, nil
	}
	if !two {
		to = list[0]
	}
	return Export{Stream: list[0], To: to}, nil
}

// Config returns the configuration text that an edge saves after joining.
func (w *Welcome) Config(t *Token) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "# Written by `edge join`, which writes it anew. A `hub` block in the edge's own\n")
	fmt.Fprintf(&b, "# configuration counts instead of this file; `exports` there are added to these.\n")
	if w.NameToken != "" && w.NameToken != w.Name && w.NameToken == plan.Token(w.NameToken) {
		b.WriteString(tokenLine + w.NameToken + "\n")
	}
	fmt.Fprintf(&b, "%s%.4x\n", joinLine, sha256.Sum256([]byte(t.Secret.String())))
	if w.NoResend {
		b.WriteString(noResendLine)
	}
	fmt.Fprintf(&b, "name: %s\nhub: {\n  urls: %s\n  tls: { pinned: %s }\n}\n", Literal(w.Name), Literal(t.URLs), Literal(t.Pins))
	return []byte(b.String() + ExportsConfig(w.Exports))
}

// tokenLine precedes the name's token. It is a comment, because the file has only keys of the configuration.
const tokenLine = "# Keep this line: {name} is "

// joinLine precedes a short hash of the used secret. It is a comment for the same reason.
const joinLine = "# Keep this line: the join is "

// noResendLine records [Welcome.NoResend]. It is a comment too.
const noResendLine = "# Keep this line: the join leaves out what the former hub has.\n"

// NoResend reports whether the join that has written text had [Welcome.NoResend].
func NoResend(text []byte) bool { return strings.Contains(string(text), "\n"+noResendLine) }

// JoinID returns what tells the join that has written text from others, or "".
func JoinID(text []byte) string {
	_, rest, _ := strings.Cut(string(text), "\n"+joinLine)
	id, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(id)
}

// NameToken returns the token that [Welcome.Config] has written to text, or "".
func NameToken(text []byte) string {
	_, rest, _ := strings.Cut(string(text), "\n"+tokenLine)
	token, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(token)
}

// ExportsConfig returns the key `exports` of an edge's configuration, or "" for an empty list.
func ExportsConfig(exports []Export) string {
	if len(exports) == 0 {
		return ""
	}
	var b strings.Builder
	for _, x := range exports {
		fmt.Fprintf(&b, "  %s\n", Literal(x))
	}
	return "exports: [\n" + b.String() + "]\n"
}

// Literal returns a string, or a list or struct of strings, as a value of the configuration language.
func Literal(v any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // the configuration language has no \u escapes
	_ = e.Encode(v)        // encoding strings cannot fail
	return strings.TrimSpace(b.String())
}

// Packed returns the plan as [plan.Decode] takes it.
func (w *Welcome) Packed() []byte { return plan.Pack([]byte(w.Plan), w.Clients) }
