package postgres

import (
	"encoding/json"
	"fmt"

	"petiole/hub/sinks/sink"
)

// form says how a row is stored. An index, a generated column or a trigger may refuse one of its values.
// The sink then tries the next form. Each keeps the whole message.
type form int

const (
	plainForm form = iota
	rawForm        // the payload is in raw
	// In wrappedForm, edge and subject are also cut. The column headers has their full values, and the
	// message's headers as text.
	wrappedForm
)

// maxWrapped is how many characters of edge and subject remain. Both fit into one entry of an index.
const maxWrapped = 255

// next returns the form to try after the server has refused r in f.
func (f form) next(r *sink.Row) form {
	if f == plainForm && r.Data() != nil {
		return rawForm
	}
	return wrappedForm
}

func (f form) apply(r *sink.Row) *sink.Row {
	if f == plainForm {
		return r
	}
	out := *r
	out.JSON, out.Repaired = false, nil
	if f == wrappedForm {
		out.Edge, out.Subject = fmt.Sprintf("%.*s", maxWrapped, r.Edge), fmt.Sprintf("%.*s", maxWrapped, r.Subject)
		whole := map[string]string{"Petiole-Edge": r.Edge, "Petiole-Subject": r.Subject, "Petiole-Headers": string(r.Headers)}
		out.Headers, _ = json.Marshal(whole) // cannot fail for strings
	}
	return &out
}
