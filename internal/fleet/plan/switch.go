package plan

import (
	"encoding/json"
	"strconv"
)

// Switch is an option whose default depends on its entry. In JSON it is a boolean, and absent while it is zero.
type Switch int8

// The values that a user can give.
const (
	On  Switch = 1
	Off Switch = -1
)

// SwitchOf returns On or Off.
func SwitchOf(on bool) Switch {
	if on {
		return On
	}
	return Off
}

func (s Switch) String() string { return strconv.FormatBool(s == On) }

// GoString implements [fmt.GoStringer]. Stored digests of rights have this text.
func (s Switch) GoString() string { return s.String() }

// MarshalJSON implements [json.Marshaler].
func (s Switch) MarshalJSON() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalJSON implements [json.Unmarshaler].
func (s *Switch) UnmarshalJSON(b []byte) error {
	var on *bool
	err := json.Unmarshal(b, &on)
	if on != nil {
		*s = SwitchOf(*on)
	}
	return err
}
