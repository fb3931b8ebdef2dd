"""A UDF brings the modules that it imports to a Python worker in another directory. No Spark."""

import json
import pickle
import subprocess
import sys

from pyspark.serializers import CloudPickleSerializer

from lakelog.ingest.transforms.importing import load_function
from lakelog.ingest.transforms.module_files import collect_files
from lakelog.model.transform import Transform
from tests.ingest.transforms.shop import write

# Like a reused worker, it runs one UDF after the other.
WORKER = """
import json, pickle, sys
sys.modules["lakelog"] = None
print(json.dumps([pickle.loads(udf)() for udf in pickle.load(sys.stdin.buffer)]))
"""
CACHED = "import functools\nfrom rates import RATE\n\n@functools.lru_cache\ndef find_rate():\n    return RATE\n"
SILVER = "from lookups import find_rate\n\ndef udf():\n    return find_rate()\n"


def pickle_udf(folder, files):
    for name, text in files.items():
        write(folder / name, text)
    with load_function(Transform("silver:udf", str(folder))) as function:
        return CloudPickleSerializer().dumps(function)


def run_worker(folder, *udfs):
    folder.mkdir(exist_ok=True)
    command = [sys.executable, "-B", "-c", WORKER]
    return json.loads(subprocess.check_output(command, input=pickle.dumps(udfs), cwd=folder))


def test_each_udf_has_the_files_with_which_it_was_built(tmp_path):
    original = CloudPickleSerializer.dumps
    files = {"silver.py": SILVER, "lookups.py": CACHED, "rates.py": "RATE = 1"}
    first = pickle_udf(tmp_path / "a", files)
    edited = pickle_udf(tmp_path / "a", {"rates.py": "RATE = 2"})
    other = pickle_udf(tmp_path / "b", {**files, "rates.py": "RATE = 3"})

    assert run_worker(tmp_path / "worker", first, edited, edited, other, first) == [1, 2, 2, 3, 1]
    # This worker starts among files that are out of date.
    assert run_worker(tmp_path / "b", edited) == [2]
    assert CloudPickleSerializer.dumps is original


def test_imports_inside_a_udf_and_packages(tmp_path):
    files = {
        "silver.py": "def udf():\n    from shop.rules import vat\n    return vat.RATE, vat.__file__\n",
        "shop/rules/__init__.py": "",
        "shop/rules/vat.py": "from ..rates import RATE",
        "shop/rates.py": "RATE = 19",
    }
    udf = pickle_udf(tmp_path / "job", files)
    assert run_worker(tmp_path / "worker", udf) == [[19, str(tmp_path / "job" / "shop/rules/vat.py")]]


def test_workers_own_copy_is_used_if_it_is_current(tmp_path):
    files = {"silver.py": "def udf():\n    import rates\n    return rates.__file__\n", "rates.py": "RATE = 1"}
    write(tmp_path / "worker" / "rates.py", files["rates.py"])
    (file,) = run_worker(tmp_path / "worker", pickle_udf(tmp_path / "job", files))
    assert file == str(tmp_path / "worker" / "rates.py")


def test_module_that_only_the_driver_can_import_is_not_imported_needlessly(tmp_path):
    udf = pickle_udf(tmp_path / "job", {"silver.py": "from lakelog import Delivery\n\ndef udf():\n    return 1\n"})
    assert run_worker(tmp_path / "worker", udf) == [1]


def test_only_the_imported_files_are_sent(tmp_path):
    files = {"lookups.py": "import json, rates", "rates.py": "def (", "passwords.py": "", "json.py": ""}
    for name, text in files.items():
        write(tmp_path / name, text)
    assert sorted(collect_files(str(tmp_path), pickle.dumps(["lookups", "absent"]))) == ["lookups", "rates"]


def test_udf_that_is_pickled_while_its_module_is_imported_needs_no_import(tmp_path):
    module = """
        from lakelog import Delivery
        from pyspark.serializers import CloudPickleSerializer

        def double():
            return 2

        PICKLED = CloudPickleSerializer().dumps(double)

        def udf():
            return PICKLED
    """
    write(tmp_path / "job" / "silver.py", module)
    with load_function(Transform("silver:udf", str(tmp_path / "job"))) as function:
        assert run_worker(tmp_path / "worker", function()) == [2]
