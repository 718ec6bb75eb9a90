package sqlfence

import "testing"

// TestTriggersThatSetTheFloor checks that triggers that set the floor are distinguished from those that
// only read it or copy it to another table, regardless of comments.
func TestTriggersThatSetTheFloor(t *testing.T) {
	for text, want := range map[string]bool{
		"BEGIN NEW.fence := 0; RETURN NEW; END":                                                                     true,
		"BEGIN\n  -- don't keep it\n  NEW.fence := 0; RETURN NEW; END":                                              true,
		"SET /* anew */ NEW.fence = 0":                                                                              true,
		"SET NEW.n = 1, NEW.`fence` = 0":                                                                            true,
		"BEGIN SELECT 1, 0 INTO NEW.n, NEW.fence; RETURN NEW; END":                                                  true,
		"BEGIN UPDATE h SET\n -- begins anew; with each change\n fence = 0 WHERE id = NEW.id; RETURN NULL; END":     true,
		"BEGIN UPDATE h SET (n, fence) = (NEW.n, 0) WHERE id = NEW.id; RETURN NULL; END":                            true,
		"BEGIN UPDATE ONLY public.\"h\" AS x SET (fence, n) = (0, 1); RETURN NULL; END":                             true,
		"BEGIN UPDATE h_2026 SET fence = 0; RETURN NULL; END":                                                       true,
		"BEGIN INSERT INTO h(id) VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1, fence = 0; RETURN NULL; END":      true,
		"BEGIN EXECUTE format('UPDATE %I SET fence = 0', TG_TABLE_NAME); RETURN NULL; END":                          true,
		"BEGIN EXECUTE 'UPDATE ' || TG_TABLE_NAME || ' SET fence = 0'; RETURN NULL; END":                            true,
		"CREATE TRIGGER t AFTER UPDATE OF n ON h BEGIN UPDATE OR IGNORE h SET fence = 0; END":                       true,
		"BEGIN UPDATE copy SET n = NEW.n, fence = NEW.fence WHERE id = NEW.id; RETURN NULL; END":                    false,
		"BEGIN INSERT INTO copy VALUES (1) ON CONFLICT (id) DO UPDATE SET fence = EXCLUDED.fence; RETURN NULL; END": false,
		"CREATE TRIGGER t AFTER UPDATE ON h BEGIN UPDATE copy SET fence = NEW.fence; END":                           false,
		"BEGIN UPDATE h SET n = 1 WHERE fence = 5; RETURN NULL; END":                                                false,
		"BEGIN UPDATE hh SET fence = 0; RETURN NULL; END":                                                           false,
		"BEGIN IF NEW.fence = 5 THEN NEW.n := 0; END IF; RETURN NEW; END":                                           false,
		"BEGIN -- NEW.x; NEW.fence := 0\n RETURN NEW; END":                                                          false,
		"BEGIN NEW.fences := 0; UPDATE h SET fence2 = 0, (n, fence2) = (1, 2); RETURN NEW; END":                     false,
	} {
		if got := triggerSetsColumn(text, []string{"h", "h_2026"}, "fence"); got != want {
			t.Errorf("triggerSetsColumn(%q) = %t", text, got)
		}
	}
}
