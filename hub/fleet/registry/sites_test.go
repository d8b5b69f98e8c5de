package registry

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"petiole/node/ops/admin"
	"petiole/sync/auth"
)

func TestSites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &memory{}
		b := open(t, m)
		want := func(err error, sites string) {
			t.Helper()
			if got := fmt.Sprint(open(t, m).Sites()); err != nil || got != sites {
				t.Errorf("sites %s, want %s (%v)", got, sites, err)
			}
		}
		secret := invited(t, b, "plant")
		if !b.Issued(secret) || open(t, &memory{}).Issued(secret) {
			t.Error("the hubs do not tell whose invitation it is")
		}
		_, err := b.Edges().Join("U1", secret, true)
		_, errOld := b.Join("U2", invited(t, b, "early")) // as at an older hub
		want(errors.Join(err, errOld), "[plant]")
		_, err = b.Edges().Admit(auth.Hello{Key: "U2", Name: "early", Site: true})
		time.Sleep(helloDelay)
		synctest.Wait()
		want(err, "[early plant]")
		want(b.Revoke("plant", admin.Caller{}, DeviceSignOff{}), "[early]")
	})
}
