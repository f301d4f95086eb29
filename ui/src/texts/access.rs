//! Texts of the login and the settings.

texts! {
    account_of(name): "Your account: {name}", "내 계정: {name}", "您的账户：{name}", "アカウント: {name}";
    add_user: "Add user", "사용자 추가", "添加用户", "ユーザーを追加";
    backup: "Backup", "백업", "备份", "バックアップ";
    backup_hint: "A single passphrase-encrypted file with all definitions, secrets and keys. Images and volume data are not included.", "모든 정의, 시크릿, 키를 암호 구문으로 암호화한 파일 하나입니다. 이미지와 볼륨 데이터는 들어 있지 않습니다.", "一个文件，包含全部定义、机密和密钥，并用口令加密。不包含镜像和卷数据。", "すべての定義、シークレット、鍵をパスフレーズで暗号化した1つのファイルです。イメージとボリュームのデータは含まれません。";
    browser_session: "Browser session", "브라우저 세션", "浏览器会话", "ブラウザーのセッション";
    change_password: "Change password", "비밀번호 변경", "修改密码", "パスワードを変更";
    code_hint: "A node booted from a bramble image shows the code on its screen and in status.txt on its SD card. On other nodes, create the first user as root: bramble user add NAME admin", "이미지로 시작한 노드는 화면과 카드의 status.txt에 표시합니다. 그 밖의 노드에서는 root로 첫 사용자를 추가하세요: bramble user add NAME admin", "由镜像启动的节点会在屏幕上和存储卡的 status.txt 中显示它。在其他节点上，请以 root 添加第一个用户：bramble user add NAME admin", "イメージから起動したノードは、画面とカードの status.txt に表示します。それ以外では、root で最初のユーザーを追加します: bramble user add NAME admin";
    code_label: "Setup code", "코드", "验证码", "コード";
    confirm_delete_user: "The user's tokens and sessions end. Their apps keep running.", "사용자의 토큰과 세션이 종료됩니다. 앱은 계속 실행됩니다.", "该用户的令牌和会话将失效，其应用继续运行。", "ユーザーのトークンとセッションは無効になります。アプリは実行を続けます。";
    confirm_revoke: "Requests with this token are rejected from now on.", "이제부터 이 토큰을 사용한 요청은 거부됩니다.", "此后使用该令牌的请求将被拒绝。", "以後、このトークンによるリクエストは拒否されます。";
    create_token: "Create token", "토큰 만들기", "创建令牌", "トークンを作成";
    create_user: "Create user", "사용자 만들기", "创建用户", "ユーザーを作成";
    current_password: "Current password", "현재 비밀번호", "当前密码", "現在のパスワード";
    days: "Expires in (days)", "일수", "天数", "日数";
    download_backup: "Download backup", "백업 내려받기", "下载备份", "バックアップをダウンロード";
    expires: "Expires", "만료", "过期时间", "有効期限";
    first_user: "Create the first user", "첫 사용자 추가", "添加第一个用户", "最初のユーザーを追加";
    group: "Group", "그룹", "组", "グループ";
    log_in: "Log in", "로그인", "登录", "ログイン";
    masters: "Masters", "마스터", "主节点", "マスター";
    new_password: "New password", "새 비밀번호", "新密码", "新しいパスワード";
    no_user_yet: "No users yet? Run as root on a node:", "아직 사용자가 없나요? 노드에서 root로 실행하세요:", "还没有用户？请在节点上以 root 运行：", "ユーザーがまだない場合は、ノードで root として実行します:";
    no_users: "No users yet", "아직 사용자가 없습니다", "还没有用户", "ユーザーはまだいません";
    no_users_hint: "Add an administrator to log in from other computers.", "다른 컴퓨터에서 로그인하려면 관리자를 추가하세요.", "添加管理员后即可从其他计算机登录。", "他のコンピューターからログインするには管理者を追加してください。";
    passphrase: "Passphrase", "암호 구문", "口令", "パスフレーズ";
    password: "Password", "비밀번호", "密码", "パスワード";
    permissions: "Permissions", "권한", "权限", "権限";
    reset_password: "Reset password", "비밀번호 재설정", "重置密码", "パスワードをリセット";
    revoke: "Revoke", "취소", "撤销", "失効";
    revoke_token(name): "Revoke {name}", "{name} 취소", "撤销 {name}", "{name} を失効";
    role_admin: "Administrator", "관리자", "管理员", "管理者";
    role_operate: "Operator", "운영자", "操作员", "オペレーター";
    role_view: "Viewer", "뷰어", "查看者", "閲覧者";
    set_role: "Set role", "역할 설정", "设置角色", "ロールを設定";
    token_hint: "If you omit your password, the token expires with this session.", "비밀번호를 입력하지 않으면 토큰은 이 로그인과 함께 만료됩니다.", "如果不输入密码，令牌将随本次登录一起过期。", "パスワードを入力しない場合、トークンはこのログインと同時に期限切れになります。";
    tokens: "Tokens", "토큰", "令牌", "トークン";
    too_many_attempts(time): "Too many failed attempts. Try again in {time}.", "실패 횟수가 너무 많습니다. {time} 후에 다시 시도하세요.", "失败次数过多，请在 {time}后重试。", "失敗が多すぎます。{time}後に再試行してください。";
    username: "Username", "사용자 이름", "用户名", "ユーザー名";
    users: "Users", "사용자", "用户", "ユーザー";
    wrong_code: "Incorrect setup code.", "코드가 틀렸습니다.", "验证码错误。", "コードが違います。";
    wrong_login: "Incorrect username or password.", "이름이나 비밀번호가 틀렸습니다.", "用户名或密码错误。", "名前またはパスワードが違います。";
}
