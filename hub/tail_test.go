package hub

import (
	"testing"

	"petiole/hub/tail"
)

func TestNoRemoteRoleMayReadPayloads(t *testing.T) {
	if role := remoteRoles()[tail.Command]; role != 0 {
		t.Errorf("the role %v may use %s", role, tail.Command)
	}
}
