#!/bin/sh
# Merges the shards of the array whose job id is given into ordeal-nightly/. See slurm-test.sbatch.
# The job fails with the night's exit code, so --mail-type=FAIL reports a night that failed.
#
#SBATCH --job-name=ordeal-merge
#SBATCH --time=0:15:00
set -eu

shards=ordeal-shards/${1:?give the job id of the array}
junit=ordeal-nightly/junit.xml
rm -f "$junit"
code=0
ordeal nightly merge "$shards"/* --junit "$junit" || code=$?
# A merge that has written its report has copied the failures too. Only after one that has not do the shards stay.
[ ! -f "$junit" ] || rm -r "$shards"
exit "$code"
