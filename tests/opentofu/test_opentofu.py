"""OpenTofu with the AWS provider creates, changes and destroys main.tf, and no plan in between has a change.

`make opentofu` runs this. TOFU_PREFIX names a conda environment with `opentofu` and `terraform-provider-aws`.
"""

import os
import shutil
import subprocess
from pathlib import Path

from harness.store import Store

HERE = Path(__file__).parent


def test_plans_are_empty_after_each_apply(tmp_path):
    prefix = Path(os.environ["TOFU_PREFIX"])
    [provider] = prefix.glob("plugins/**/terraform-provider-aws_*")
    for file in HERE.glob("*.tf"):
        shutil.copy(file, tmp_path)
    # With an override there is no `tofu init`, and so no request to a registry.
    override = f'"registry.terraform.io/hashicorp/aws" = "{provider.parent}"'
    (tmp_path / "tofurc").write_text(f"provider_installation {{\n dev_overrides {{\n {override}\n }}\n}}\n")
    (tmp_path / "store").mkdir()
    store = Store(tmp_path / "store")
    env = {
        "PATH": os.environ["PATH"], "HOME": str(tmp_path), "TF_CLI_CONFIG_FILE": str(tmp_path / "tofurc"), "CHECKPOINT_DISABLE": "1",
        "AWS_ACCESS_KEY_ID": store.user, "AWS_SECRET_ACCESS_KEY": store.password, "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ENDPOINT_URL": store.endpoint, "TF_VAR_endpoint": store.endpoint,
    }

    def tofu(*words):
        done = subprocess.run([prefix / "bin/tofu", *words, "-no-color", "-input=false"], cwd=tmp_path, env=env,
                              capture_output=True, text=True, timeout=400)
        assert done.returncode == 0, f"{words}\n{done.stdout[-8000:]}\n{done.stderr}"

    try:
        store.start()
        store.cli("admin", "kms", "create", "it", "tofu")
        for variable in "-var=second=false", "-var=second=true":
            tofu("apply", "-auto-approve", variable)
            tofu("plan", "-detailed-exitcode", variable)
        tofu("destroy", "-auto-approve", "-var=second=true")
        assert store.s3().list_buckets()["Buckets"] == []
    finally:
        store.close()
