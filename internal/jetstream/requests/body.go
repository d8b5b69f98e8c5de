package requests

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"

	"petiole/internal/jetstream/api"
)

// Decode parses a request body into v. An empty body leaves v unchanged. An unknown field is an
// error, because ignoring it would change the request's meaning.
func Decode(body []byte, v any) error {
	if len(body) == 0 {
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode(v)
	if err == nil {
		if _, more := d.Token(); !errors.Is(more, io.EOF) {
			err = errors.New("invalid character after top-level value")
		}
	}
	if err != nil {
		return api.ErrInvalidJSON.With("err", err)
	}
	return nil
}

// DecodeRequired is [Decode] for requests that require a body.
func DecodeRequired(body []byte, v any) error {
	if len(body) == 0 {
		return api.ErrInvalidJSON.With("err", "unexpected end of JSON input")
	}
	return Decode(body, v)
}

// DecodeOptions is like [Decode], but is meant for read-only requests. It ignores a body that is
// not a JSON object or array.
func DecodeOptions(body []byte, v any) error {
	if b := bytes.TrimLeft(body, " \t\r\n"); len(b) == 0 || b[0] != '{' && b[0] != '[' {
		return nil
	}
	return Decode(body, v)
}

// CheckEmpty returns an error unless the body is empty or an empty JSON object.
func CheckEmpty(body []byte) error {
	if len(body) == 0 {
		return nil
	}
	var keys map[string]json.RawMessage
	if json.Unmarshal(body, &keys) != nil || keys == nil || len(keys) > 0 {
		return api.ErrNotEmptyRequest
	}
	return nil
}
