package checkpointer

import "testing"

// While all memtables together are over their limit, a slow stream's publishers may continue until
// its memtable has grown by a fixed allowance (fairShare). The memtable's earlier size does not
// matter.
func TestSmallTablesAreJudgedByGrowth(t *testing.T) {
	r := newRig(t, 1)
	r.o.Budget.Tables = 12 << 20 // each stream's fair share is then 1 MiB
	busy, slow := &r.add("busy", 0, 0).table, &r.add("slow", 3<<20, 0).table
	for range 2 {
		busy.Set(40 << 20)
		r.regulate()
		busy.Set(80 << 20)
		r.regulate()
		if !r.overShare(busy) || r.overShare(slow) {
			t.Error("only the busy stream's publishers should wait")
		}
		if slow.Set(slow.Bytes() + 2<<20); !r.overShare(slow) {
			t.Error("a table grows beyond its share")
		}
	}
}

// A publisher looks at the disk when the log has refused its message. That must block nobody,
// because the checkpointer, which would unblock them, may be asleep.
func TestCheckSpaceBlocksNobody(t *testing.T) {
	r := newRig(t, 1000)
	r.add("busy", 80<<20, 1)
	r.CheckSpace()
	if r.logGate.shut.Load() || r.tableGate.shut.Load() {
		t.Error("publishers are blocked")
	}
	r.regulate()
	if !r.logGate.shut.Load() || !r.tableGate.shut.Load() {
		t.Error("the rig is within its budgets")
	}
}
