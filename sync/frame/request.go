package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
)

// If both ends have [FeatureRequests], either may send requests on the control stream. Responses
// come in any order.

// Request is a request or a notice on the control stream.
type Request struct {
	ID    uint32 // chosen by the sender and repeated in the response; 0: a notice, which gets no response
	Topic string // selects the handler
	Data  []byte
}

// Append appends a as a frame.
func (a *Request) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.ID))
	c = appendString(c, a.Topic)
	return Append(dst, TypeRequest, append(c, a.Data...), false)
}

// DecodeRequest decodes a request. Its Data aliases content.
func DecodeRequest(content []byte) (Request, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Request{ID: uint32(id), Topic: in.Text(), Data: in.Rest()}
	if in.Failed() || id > 1<<32-1 {
		return Request{}, fmt.Errorf("request: %w", ErrMalformed)
	}
	return a, nil
}

// Response is the result of a request: Data, or an error.
type Response struct {
	ID    uint32
	Error Error // Code is CodeNone on success
	Data  []byte
}

// Append appends a as a frame.
func (a *Response) Append(dst []byte) []byte {
	c := binary.AppendUvarint(nil, uint64(a.ID))
	c = appendError(c, &a.Error)
	return Append(dst, TypeResponse, append(c, a.Data...), false)
}

// DecodeResponse decodes a response. Its Data aliases content.
func DecodeResponse(content []byte) (Response, error) {
	in := varint.NewReader(content)
	id := in.Uint()
	a := Response{ID: uint32(id), Error: readError(&in), Data: in.Rest()}
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return Response{}, fmt.Errorf("answer: %w", ErrMalformed)
	}
	return a, nil
}
