package main

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

const notes = "--ref=explored"

// record is the ID of a git blob with a layer's inputs. A note on it says with what share of a
// budget the layer has passed on those inputs.
type record string

func (l layer) record() (record, error) {
	inputs, err := l.inputs()
	if err != nil {
		return "", fmt.Errorf("list the files of %s: %w", l.name, err)
	}
	id, err := output(inputs, "git", "hash-object", "-w", "--stdin")
	return record(id), err
}

// passed returns 0 if there is no note.
func (r record) passed() time.Duration {
	note, _ := output("", "git", "notes", notes, "show", string(r))
	part, _ := time.ParseDuration(note)
	return part
}

// save records a run. A failure also voids an earlier success.
func (r record) save(part time.Duration, hasPassed bool) error {
	longest := time.Duration(0)
	if hasPassed {
		longest = max(part, r.passed())
	}
	_, err := output("", "git", "notes", notes, "add", "-f", "-m", longest.String(), string(r))
	return err
}

// checkRecords returns an error unless every layer has passed on the committed files, with its share of releaseBudget.
func checkRecords(all []layer) error {
	changed, err := output("", "git", "status", "--porcelain")
	if err != nil {
		return err
	}
	if changed != "" {
		return errors.New("there are uncommitted changes: commit them first")
	}
	var missing []string
	for _, l := range all {
		r, err := l.record()
		if err != nil {
			return err
		}
		if r.passed() < l.partOf(releaseBudget, all) {
			missing = append(missing, l.name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%d of %d layers have not passed on these files (%s): run make explore", len(missing), len(all), strings.Join(missing, ", "))
	}
	fmt.Printf("all %d layers have passed on these files\n", len(all))
	return nil
}

// output runs a program, and returns its trimmed output.
func output(stdin, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %s", program, args[0], cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	return strings.TrimSpace(string(out)), nil
}
