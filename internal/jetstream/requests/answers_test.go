package requests

import (
	"testing"
	"testing/synctest"
)

// A client waits that asks for more answers than it may get at a time; others do not.
func TestAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewAnswers()
		for range MaxAnswers {
			a.Begin(Client{ID: 1})
		}
		begun := false
		go func() {
			a.Begin(Client{ID: 1})
			begun = true
		}()
		a.Begin(Client{ID: 2})
		synctest.Wait()
		if begun || a.Clients() != 2 {
			t.Fatalf("one more answer has begun: %t; %d clients", begun, a.Clients())
		}
		a.End(Client{ID: 2})
		synctest.Wait()
		if begun {
			t.Fatal("the end of another client's answer lets it begin")
		}
		a.End(Client{ID: 1})
		synctest.Wait()
		if !begun {
			t.Fatal("it does not begin when there is room")
		}
		for range MaxAnswers {
			a.End(Client{ID: 1})
		}
		if a.Clients() != 0 {
			t.Errorf("%d clients are left", a.Clients())
		}
	})
}

func TestAnswers_AdmitIsBounded(t *testing.T) {
	a, c := NewAnswers(), Client{ID: 1}
	for range MaxAdmitted {
		a.Admit(c)
	}
	if a.Admit(c) || !a.Admit(Client{Server: "b", ID: 1}) {
		t.Error("the bound must hold for each client by itself")
	}
	if a.Begin(c); !a.Admit(c) {
		t.Error("an answer that has begun still counts as waiting")
	}
}
