package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/varint"
)

// Beside exports, either end may ask the other something on the control stream, if both
// have [FeatureAsk]. Answers come in any order.

// Ask is a request.
type Ask struct {
	ID    uint32 // of the asking end's choice, for the answer; 0: none is wanted
	About string // what kind of request it is
	Data  []byte
}

// Append appends a as a frame.
func (a *Ask) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.ID))
	c = appendString(c, a.About)
	return Append(dst, TypeAsk, append(c, a.Data...), false)
}

// DecodeAsk decodes a request. Its data alias content.
func DecodeAsk(content []byte) (Ask, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Ask{ID: uint32(id), About: in.Text(), Data: in.Rest()}
	if in.Failed() || id > 1<<32-1 {
		return Ask{}, fmt.Errorf("request: %w", ErrMalformed)
	}
	return a, nil
}

// Answer is what a request comes to: Data, or an error.
type Answer struct {
	ID    uint32
	Error Error // Code is CodeNone if there is none
	Data  []byte
}

// Append appends a as a frame.
func (a *Answer) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.ID))
	c = appendError(c, &a.Error)
	return Append(dst, TypeAnswer, append(c, a.Data...), false)
}

// DecodeAnswer decodes an answer. Its data alias content.
func DecodeAnswer(content []byte) (Answer, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Answer{ID: uint32(id), Error: readError(&in), Data: in.Rest()}
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return Answer{}, fmt.Errorf("answer: %w", ErrMalformed)
	}
	return a, nil
}
