package tail

import "testing"

func TestNoRemoteRoleMayReadPayloads(t *testing.T) {
	if c := (Feature{}).Commands()[Command]; c.Run == nil || c.Role != 0 {
		t.Errorf("the role %v may use %s", c.Role, Command)
	}
}
