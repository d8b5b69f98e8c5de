package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/varint"
)

// If both ends have [FeatureRequests], either may send requests on the control stream. Responses
// come in any order.

// Request is a request or a notice on the control stream.
type Ask struct {
	ID    uint32 // chosen by the sender and repeated in the response; 0: a notice, which gets no response
	About string // selects the handler
	Data  []byte
}

// Append appends a as a frame.
func (a *Ask) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.ID))
	c = appendString(c, a.About)
	return Append(dst, TypeAsk, append(c, a.Data...), false)
}

// DecodeRequest decodes a request. Its Data aliases content.
func DecodeAsk(content []byte) (Ask, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Ask{ID: uint32(id), About: in.Text(), Data: in.Rest()}
	if in.Failed() || id > 1<<32-1 {
		return Ask{}, fmt.Errorf("request: %w", ErrMalformed)
	}
	return a, nil
}

// Response is the result of a request: Data, or an error.
type Answer struct {
	ID    uint32
	Error Error // Code is CodeNone on success
	Data  []byte
}

// Append appends a as a frame.
func (a *Answer) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.ID))
	c = appendError(c, &a.Error)
	return Append(dst, TypeAnswer, append(c, a.Data...), false)
}

// DecodeResponse decodes a response. Its Data aliases content.
func DecodeAnswer(content []byte) (Answer, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Answer{ID: uint32(id), Error: readError(&in), Data: in.Rest()}
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return Answer{}, fmt.Errorf("answer: %w", ErrMalformed)
	}
	return a, nil
}
