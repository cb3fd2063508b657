"""The part of docs/schema.json that needs a build with `--features mutants`.

pytest does not collect this file by itself. `.ci/slow mutant-tests` names it.
"""

from test_schema import output


def test_the_list_of_mutants():
    output("mutants-list", "mutants list")
